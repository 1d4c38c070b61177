"""What a backup holds, and how it is read.

``moments`` chooses the backup that has a keyspace as of a moment. ``files`` says which files hold some spans, for the
upload and for a restore. ``reader`` fetches and checks these, and ``merging`` turns their records into a table's rows.
``snapshots`` gives it the copies that lie on the nodes' own disks.
"""
