"""A standby cluster's gateway lets a client read, and a starting server take its number, and nothing else."""

from __future__ import annotations

import pytest
from tests.harness.seated import key, space

from ourodb.replication.kv.gateway.requests import Refused, Request
from ourodb.replication.kv.gateway.standby_gate import check_only_reads
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import HEAD_KEY, SERVERS_KEY, encode_request


def counting(wanted: int) -> bytes:
    return protocol.COUNTING.pack(1, 1, 100, False, wanted, 0, 0)


WRITES = {
    "an entry of the catalog's log": encode_request(0, protocol.COMMIT, [HEAD_KEY, bytes(8)]),
    "a row beside the number": encode_request(0, protocol.COMMIT, [SERVERS_KEY, b"{}", key(1), b"row"]),
    "a dropped table": encode_request(0, protocol.COMMIT, [space(1), protocol.DROPPED], count=1),
    "a lock": encode_request(0, protocol.LOCK, [SERVERS_KEY, key(1)]),
    "a load": encode_request(0, protocol.LOAD, [key(1), b"row"]),
    "a flush": encode_request(0, protocol.FLUSH, [key(1), b"row"]),
    "a sequence's number": encode_request(0, protocol.COUNT, [key(1), counting(1)]),
    "a new id": encode_request(0, protocol.BEGIN_XID),
    "the abort of another's id": encode_request(0, protocol.END_XID, [bytes(8)]),
    "a split": encode_request(0, protocol.SHARDS, [key(1)], mode=protocol.SPLIT),
}
OTHERS = {
    "a read": encode_request(0, protocol.GET, [key(1)]),
    "the lock of the numbers": encode_request(0, protocol.LOCK, [SERVERS_KEY]),
    "a server's number": encode_request(0, protocol.COMMIT, [SERVERS_KEY, b"{}"]),
    "an empty commit": encode_request(0, protocol.COMMIT),
    "a sequence's value": encode_request(0, protocol.COUNT, [key(1), counting(0)]),
    "the shards": encode_request(0, protocol.SHARDS, [space(1)], mode=protocol.SHOW),
    "an archiver's time": encode_request(0, protocol.MOMENT, flags=protocol.LASTING),
    "an archiver's scan": encode_request(0, protocol.CHANGES, [bytes(8)]),
}


@pytest.mark.parametrize("name", [*WRITES, *OTHERS])
def test_only_writes_are_refused(name: str) -> None:
    try:
        check_only_reads(Request((WRITES | OTHERS)[name]))
        status = protocol.OK
    except Refused as refusal:
        status = refusal.status
    assert status == (protocol.READ_ONLY if name in WRITES else protocol.OK)
