"""What only stores, snapshots and nodes of release 1 (0.1.0, commit 438a012) need.

    peers        whether nodes of release 1 are members; while they are, clients get short statement ids
    respelling   reads the keys that release 1 wrote before an ALTER TYPE ... ADD
    old_keys     rewrites such keys in a node's store

Only ``node`` and ``backup.merge.receiver`` import this package. Elsewhere, release 1 shows as a comparison of a feature
level with RELEASE_2 (``cluster.gossip.features``).
"""
