"""The archiver's connection to the gateway (``backup.log.archiver``)."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from ourodb.backup.log.archiver import SegmentEnd, history_gone
from ourodb.client.key_client import GatewayError, KeyClient
from ourodb.postgres.folder import FORMAT_KEY
from ourodb.replication.kv.messages import protocol


class ChangeSource:
    """See ``archiver.Source``."""

    def __init__(self, socket: Path, seat: int) -> None:
        self._store = KeyClient(socket, seat)

    def segment_end(self) -> SegmentEnd:
        at_us = self._store.lasting_moment()
        # These numbers only rise, so their later values cover everything up to that timestamp.
        level = self._store.ask(protocol.LEVEL)
        stored = json.loads(self._store.get(FORMAT_KEY) or "{}")
        seat = int.from_bytes((level.cells[2] or b"")[:8])
        return SegmentEnd(at_us, level.moment, stored.get("format", 0), seat)

    def changes(self, after_us: int, at_us: int) -> Iterator[bytes]:
        try:
            yield from self._store.changes(after_us, at_us)
        except GatewayError as error:
            if error.status == protocol.HISTORY_GONE:
                raise history_gone(after_us) from error
            raise

    def close(self) -> None:
        self._store.close()
