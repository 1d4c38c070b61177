"""The same scripts on OuroDB and on a plain PostgreSQL, whose outcomes are the right ones.

``scripts`` has their form, and ``player`` runs them. ``comparison.assert_same`` takes a test's own script.
``generator`` makes a script of a seed, from ``schemas`` and ``statements``. ``verdicts`` judges it, with the manual's
``rules`` and a check of all ``indexes``. ``mistakes`` shows that this finds faults.

The scripts have triggers that read and write their own table, functions that catch errors, rules, cursors, COPY,
upserts, MERGE, foreign keys, savepoints and partitions. Odd seeds have several sessions, with waits and concurrent
index builds.

``migrations`` makes a second kind of script, from ``subjects``: DDL, privileges, sequences, table locks and advisory
locks. ``access_paths`` makes a third, of searches and joins under random planner settings.
Behind a balancer, the sessions of any kind run on different servers, since the player connects them in turn.

``gist`` makes scripts of searches by place, range, path and word.
``keys`` makes scripts of pages and ranges by keys of many types.
"""
