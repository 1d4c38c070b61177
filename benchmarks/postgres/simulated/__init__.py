"""Many machines in the simulator, for ``growth``. The nodes run the real code, and twins stand in for PostgreSQL.

``loads``    the keys that each transaction reads, locks and writes
``server``   a machine's cache, and a backend's requests
``cluster``  the machines, their ranges, and what each process has done
"""
