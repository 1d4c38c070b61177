"""Moves a PostgreSQL database into the cluster's PostgreSQL while it is written.

Values stay PostgreSQL's text, and the schema is what ``pg_dump`` writes. All progress lies in the cluster's database,
and commits with the work that it records. So any run may be killed, and the next may start on another machine.
docs/internals/moving.md says what "Verified" and "Switched" rest on.

| module | its part |
| --- | --- |
| ``ends``, ``workers`` | connections to both databases; threads with their own |
| ``ledger``, ``progress`` | the stored facts, and which run may write; the state of each table |
| ``tables`` | the source's tables, and what its log tells of each |
| ``exclusions``, ``drops`` | tables that stay behind; tables that the source drops |
| ``database``, ``schema``, ``objects`` | rights and settings; the dump; sequences and materialized views |
| ``large_objects`` | compares and copies them in batches |
| ``roles``, ``renaming``, ``logins`` | copying and comparing roles; another name for one; who can't log in |
| ``transaction_ids`` | ids that go on rising, for outboxes |
| ``obstacles``, ``large_rows``, ``blockers`` | what stops a move; rows that can't travel; whom it waits for |
| ``pg_dump``, ``schema_diff`` | dumping without a deadlock; comparing both schemas |
| ``settings`` | the time zone and formats with which the copy computes |
| ``batch``, ``rows`` | writing changes; copying, comparing and mending a table |
| ``chunks``, ``alignment`` | dividing a table; copying and verifying the chunks at a snapshot |
| ``source_log`` | the slot and the publications, and snapshots at known positions of the log |
| ``replay``, ``shares`` | reading the log; committing its batches in several sessions |
| ``stages`` | copy, build, verify, follow |
| ``rehearsal``, ``estimate``, ``switch``, ``way_back`` | what comes before and after these |
| ``lost_cluster`` | going back or giving up without the cluster |
| ``run`` | the commands, and their retries |
"""
