"""What every package uses, and what knows nothing of rows or clusters.

``ports`` is all that the core needs of the world: time, chance, storage and messages. ``limits`` has every bound.
``time_slices`` runs large work between requests, and ``observe`` logs and counts. ``secret``, ``trust`` and ``contact``
let nodes and commands find and trust each other. ``children`` starts processes, and ``addresses`` has HOST:PORT.
``timeline`` converts between times and timestamps. ``threads`` is for commands and jobs.
"""
