"""The language and its protocol, without any I/O.

``wire`` decodes a client's requests and encodes the responses, and ``syntax`` parses a statement's text into a tree.
``types`` validates, orders and prints the values, which stay in their wire encoding throughout. ``schema`` and ``auth``
are what statements define: keyspaces, tables and types; roles and permissions.
"""
