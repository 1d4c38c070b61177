"""The head that covers a lock. If this fails, a locked row shows under an older catalog, or costs a timestamp."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Client, Serving
from tests.replication.kv.locking import NEW, A, B, C, depose, holder, is_clean, is_timestamp_request, lock
from tests.replication.kv.servers.serving import next_entry, told, word

from ourodb.replication.kv.messages.protocol import UNLOCK, WITH_HEAD

pytestmark = pytest.mark.slow


def acquainted(ring: Serving) -> tuple[Client, Client]:
    """A writer and a locker on different seats. Both know the leaders, the era and the head 1."""
    locker, writer = ring.at(4).connect(), ring.at(0).connect()
    writer.commit(next_entry(writer))
    for client in (writer, locker):
        lock(client, A, C)
        client.send(UNLOCK)
    assert told(locker).head == 1
    return writer, locker


@pytest.mark.parametrize("row", [A, C], ids=["anchor", "intent"])
def test_a_lock_names_the_head_of_a_newer_row_without_a_timestamp(many: Serving, row: bytes) -> None:
    writer, locker = acquainted(many)
    writer.commit({A: NEW, C: NEW})
    many.seen.clear()
    assert lock(locker, row, flags=WITH_HEAD) == [NEW, word(1)]
    assert not any(map(is_timestamp_request, many.seen))


def write_after_ddl(ring: Serving, writer: Client) -> None:
    writer.commit(next_entry(writer))
    writer.commit({A: NEW})


def write_with_ddl(ring: Serving, writer: Client) -> None:
    writer.commit({B: NEW})
    writer.commit({**next_entry(writer), A: NEW})


def write_at_another_leader(ring: Serving, writer: Client) -> None:
    """The next leader has heard only of an earlier commit."""
    writer.commit({C: NEW})
    write_after_ddl(ring, writer)
    ring.until(lambda: is_clean(ring))
    ring.lead(A, 2)


@pytest.mark.parametrize("write", [write_after_ddl, write_with_ddl, write_at_another_leader])
def test_a_lock_names_no_head_from_before_its_row(many: Serving, write: Callable[..., None]) -> None:
    writer, locker = acquainted(many)
    write(many, writer)
    assert lock(locker, A, flags=WITH_HEAD) in ([NEW], [NEW, word(2)])


def test_a_row_of_a_new_era_makes_its_locker_ask_the_oracle(many: Serving) -> None:
    """In its old era the locker would next get the deposed leader's C, and so see half of the commit."""
    _, locker = acquainted(many)
    depose(many, C, 2, 3)
    holder(many, A, C).commit({A: NEW, C: NEW})
    assert lock(locker, A, flags=WITH_HEAD) == [NEW]
