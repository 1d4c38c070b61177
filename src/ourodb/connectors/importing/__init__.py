"""Brings tables of other databases, and files, into a cluster. It is a client: nothing of it runs in a node.

A ``source`` (``databases``, ``files``) describes itself, and ``planner`` makes a ``plan`` and a ``report`` of that.
``run`` carries a plan out: ``bulk_copy``, ``comparison``, and for a source with a log ``log_replay`` and
``switchover``. ``values`` turns rows into cells, the ``writer`` sends them, and ``state`` lets a killed import go on.
"""
