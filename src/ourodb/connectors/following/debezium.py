"""Rewrites events for strict readers of Debezium's format, such as Flink's ``debezium-json``.

There an update has the old row in ``before``, which the feed doesn't know. So each written row is a ``c``, and the
reader replaces the row of its key. ``source`` gets the two fields that all of Debezium's connectors have.
"""

from __future__ import annotations

from typing import Final

from msgspec import Raw, json

from ourodb.connectors.following.sink import EVENT

_read_fields: Final = json.Decoder(dict[str, Raw]).decode


def as_debezium_json(line: bytes) -> bytes:
    """Return an event in that form, with the same bytes for its key and its row; any other line as it is."""
    if not line.startswith(EVENT):
        return line
    event = _read_fields(line)
    source = _read_fields(event["source"])
    source |= {"db": source["keyspace"], "ts_ms": event["ts_ms"]}
    return json.encode(
        {**event, "op": "c" if bytes(event["op"]) == b'"u"' else event["op"], "source": source}
    )
