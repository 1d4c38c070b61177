"""Opens what earlier releases have stored. A cluster is migrated when all its nodes are stopped, and started anew.

    steps          the table of what a node does to its store at each start; read it first
    key_migration  reads the keys that 0.1.0 wrote before an ALTER TYPE ... ADD; restores use it too
    old_keys       rewrites such keys in a store, also those that hints and logged batches bring later
    local_shards   lets a restore merge counters into a table with the shards of releases up to 0.2.0

The metadata log isn't rewritten: its old entries keep their rules (``cluster.metadata.rule_levels``), and its leader
records this release's level before any other command (``cluster.metadata.levels``). A node serves once it has applied
that. The ranges' logs, intents, hints and batch logs are read as they were written.
"""
