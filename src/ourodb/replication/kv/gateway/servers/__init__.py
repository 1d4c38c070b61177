"""Keeps a gateway's PostgreSQL server in step with the others. ``servers`` puts the parts together.

No seat is primary, and rows need none of this. Each gateway keeps every other up to date with one *server state*
(``other_seats``), which has all that it has to say at present. So a lost message only delays.

- **The catalog** changes by entries of a log (``catalog_log``), which each server's applier adopts in their order.
- **A strong table lock** is broadcast (``lock_broadcasts``): on every server a *lock proxy* takes it
  (``lock_proxies``).
- **Advisory locks** and new names are *global* (``global_locks``): the lowest seat keeps them (``lock_manager``).
- **Deadlocks** over several servers are found from the reports in the server states (``deadlocks``).
- **Notifications** travel in the server states too (``notifications``).
- **Views and signals** reach all sessions by messages of their own (``status_requests``).

A seat that has ended counts until it is *fenced*: the timestamp oracle's range has logged its end, so it gets no
further time. Its earlier commits have all their intents, and any later moment sees them.
See docs/internals/servers.md for the design of each part.
"""
