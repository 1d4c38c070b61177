"""``ouro shell``: runs CQL from a prompt, from files, or from another program.

``statements`` splits the text, ``session`` sends it to the server, and ``output`` prints the results. ``commands`` has
the shell's own commands (CONSISTENCY, TRACING, ...), ``prompt`` and ``completion`` the interactive editor; ``shell``
and ``run`` put it all together. ``psql`` and ``hints`` serve users who come from SQL.
"""
