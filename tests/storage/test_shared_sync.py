"""The syncs of one loop pass. If this fails, each range pays its own fsync, or acknowledges an entry that was lost."""

from __future__ import annotations

import pytest
from tests.storage.refusing import on_disk

from ourodb.errors import Overloaded
from ourodb.storage.engine.families import LOG


@pytest.mark.parametrize("is_lost", [False, True])
def test_they_share_the_fate_of_one_batch(tmp_path, is_lost):
    with on_disk(tmp_path) as (store, refuse, wait):
        ends, batches, outcomes = [], [], []
        store.at_end_of_pass = ends.append
        store.follow_batches(batches.append)
        for key in (b"a", b"b"):
            store.apply([(LOG, key, b"entry")])
            store.sync(outcomes.append)
        assert (len(ends), batches) == (1, [])
        if is_lost:
            refuse(True)
            with pytest.raises(Overloaded):
                store.settle()
            refuse(False)
        ends[0]()
        wait()
        assert outcomes == 2 * batches != []
        assert (store.syncs, store.get(LOG, b"b")) == ((0, None) if is_lost else (1, b"entry"))
