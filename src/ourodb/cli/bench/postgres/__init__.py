"""``ouro bench web`` and ``ouro bench tpcc``: workloads for any server that speaks PostgreSQL.

``web`` and ``tpcc`` have the tables and transactions, and ``mix`` their interface. ``run`` fills a new ``schema``, has
processes of ``clients`` run the phases, compares the tables with the commits that the clients counted, and drops them.

The server may be in production, and behind a pooler that shares its sessions. So a ``connection`` changes no setting
and prepares no statement, each run has a schema with a random name, and nothing is dropped with CASCADE.
"""
