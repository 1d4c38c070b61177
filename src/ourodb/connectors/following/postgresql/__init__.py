"""The way back: the sink that keeps tables of PostgreSQL equal to those of the cluster.

``sink`` has the connection, the positions and the order of the work. ``catalog`` finds the tables and their columns,
``literals`` writes the feed's values as PostgreSQL reads them, and ``rows`` has the statements for one table.
``claims`` keeps keys apart that PostgreSQL stores as one.

The feed has rows, not transactions, and PostgreSQL has constraints that the cluster lacks. Three rules bridge that:

1. The session is a replica's, as in logical replication: foreign keys, triggers and rules don't fire. A child may come
   before its parent, and a cascade that the application has carried out doesn't run twice.
2. One statement deletes the old rows of a batch and inserts the new ones, so rows may swap unique values.
3. A row that PostgreSQL refuses *waits* in a table with the reason, and its old version stays. The waiting rows are
   tried again together, until they fit or a later event replaces them. No row stops the others, and none is lost.
"""
