"""Roles and permissions.

All roles and grants form one immutable ``Access`` (``model``) in the ``ClusterView``, and entries of the metadata log
change it (``changes``). So every node knows every role, and a login needs no other node. ``session`` checks each
statement against it. ``resources`` names what permissions apply to, ``needs`` says which ones a schema statement
requires, ``passwords`` hashes, ``tables`` fills ``system_auth``, and ``demands`` keeps a node with weaker security
settings out of a ring.
"""
