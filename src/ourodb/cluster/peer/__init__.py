"""The protocol between nodes, without sockets; ``server.net.peers`` supplies those.

A connection (``connection``) starts with a handshake in which both ends prove that they know the cluster's secret
(``handshake``). It then carries checksummed frames in one direction (``frames``). Each frame holds messages with a
common header and a verb (``messages``). ``faults`` has the errors that end a connection, and ``links`` decides
when one is opened again.
"""
