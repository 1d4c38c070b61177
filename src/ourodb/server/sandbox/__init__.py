"""The sandbox for user-defined functions.

A node runs users' Python code in separate processes, one per keyspace (``server.net.functions``), so that one
keyspace's functions can't see another's arguments. A process imports the modules that functions may use, and then locks
itself in (``cage``): the kernel bounds its memory, and a seccomp filter keeps it from opening files, connecting or
starting programs. From then on it reads definitions and arguments from one connection and writes results to it
(``calls``); nothing else goes in or out. The node reads the results as data, never as code.

Statements call functions in rounds (``query.analysis.functions.user``). Where a result isn't known yet, the node
records the call and continues with null. It sends all recorded calls to the process in one request, and then runs the
statement again with their results. Nested calls take one round per level.

A timer in the process ends a call that takes too long. It can't interrupt one long step in C, so a busy process sends
empty keepalive messages; the node kills one that stays silent too long, and starts another for the next call.
"""
