"""The workload ``open``: open transactions, in the bytes that PostgreSQL's extension sends to its gateway.
All nodes serve, or some run extra gateways for the servers of the others.

``servers``       stands for a seat on every node, and connects clients to gateways, deposed ones too
``backend``       a transaction's requests, and its transcript for ``checkers.transcripts``
``cache``         a twin of the rows that a server's backends share
``peer_server``   a twin of one server: its invalidations, its launcher and its applier
``applications``  a bank, lists, unique names, foreign keys and rebuilt tables, each with its own check
``operator``      changes seats, ranges and clocks
``archiver``      a twin of the job that takes the change log, in the workload ``change-log``
``workload``      the clients, and the last checks

The clients share only ``protocol`` with the gateway, and the checkers nothing.
"""
