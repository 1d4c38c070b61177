"""The process around a node.

``daemon`` opens the store, builds the node, and stops both in order. ``net`` has the event loop, the three ports and
TLS. ``admin`` answers the admin port's requests, and ``sandbox`` runs users' functions in processes of their own.
``memory`` sizes the write buffers and caches, and ``postgres`` runs PostgreSQL beside the node.
"""
