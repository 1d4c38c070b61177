"""Writes the extension's ``protocol.h`` from the node's constants: ``python -m tests.postgres.protocol_header``."""

from __future__ import annotations

import inspect
import re

from ourodb.base import limits
from ourodb.base.observe.metrics import STEPS
from ourodb.postgres import activity_file, folder, stored_settings, xids
from ourodb.postgres.library import SOURCES
from ourodb.replication.kv.messages import protocol

PATH = SOURCES / "base/protocol.h"
HEAD = """\
/* The verbs, statuses, bounds and keys that the extension shares with the node. kv/messages/protocol.py explains them.
 *
 * Don't edit this file: `python -m tests.postgres.protocol_header` writes it from the constants in Python.
 */

#pragma once
"""


def _section(title: str, prefix: str) -> dict[str, int]:
    """The numbers under a comment of ``protocol.py``, so that a new one needs no line here."""
    text = inspect.getsource(protocol).split(f"\n# {title}")[1].split("\n# ")[0]
    values = {prefix + name: getattr(protocol, name) for name in re.findall(r"\n(\w+): Final", text)}
    return {name: value for name, value in values.items() if isinstance(value, int)}


def _enum(values: dict[str, int], name: str = "") -> str:
    members = "".join(f"    {member} = {value},\n" for member, value in values.items())
    return f"typedef enum {{\n{members}}} {name};\n" if name else f"enum {{\n{members}}};\n"


def _bytes(value: bytes) -> str:
    text = "".join(chr(byte) if re.match(r"[a-z/]", chr(byte)) else f"\\{byte:o}" for byte in value)
    return f'((Bytes){{"{text}", {len(value)}}})'


def header() -> str:
    numbers = {
        "REQUEST_HEAD_BYTES": protocol.REQUEST.size,
        "ANSWER_HEAD_BYTES": protocol.ANSWER.size,
        "SPACE_BYTES": protocol.SPACE_BYTES,
        "SHARD_CELLS": protocol.SHARD_CELLS,
        "FRACTION_BITS": protocol.FRACTION_BITS,
        "XID_BITS": protocol.XID_BITS,
        "LOCAL_PID_BITS": protocol.LOCAL_PID_BITS,
        "KEY_BYTES_MAX": limits.GATEWAY_KEY_BYTES_MAX,
        "VALUE_BYTES_MAX": limits.GATEWAY_VALUE_BYTES_MAX,
        "COMMIT_BYTES_MAX": limits.GATEWAY_REQUEST_BYTES_MAX,
        "GET_KEYS_MAX": limits.GATEWAY_GET_KEYS_MAX,
        "SCAN_KEYS_MAX": limits.GATEWAY_SCAN_KEYS_MAX,
        "TRANSACTION_KEYS_MAX": limits.OPEN_KEYS_MAX,
        "LOCK_PROXIES_MAX": limits.LOCK_PROXIES_MAX,
        "DEADLOCK_MS": limits.DEADLOCK_MS,
        "BLOCK_XIDS": xids.BLOCK,
        "XIDS_APART": xids.APART,
        "XID_OUTCOMES_KEPT": limits.XID_OUTCOMES_KEPT,
        "HISTOGRAM_STEPS": STEPS,
        "CLIENT_CERTIFICATE_KEPT_SECONDS": limits.CLIENT_CERTIFICATE_KEPT_SECONDS,
        "SLOW_SLOTS": activity_file.SLOW_SLOTS,
        "STATEMENT_SLOTS": activity_file.STATEMENT_SLOTS,
        "STATEMENT_TEXT_BYTES": activity_file.STATEMENT_TEXT_BYTES,
        "SESSIONS_LISTED_MAX": limits.SESSIONS_LISTED_MAX,
        "TABLE_SLOTS": activity_file.TABLE_SLOTS,
    }
    strings = {
        "VALUE_MOVED": protocol.MOVED,
        "FATE_MADE": protocol.MADE,
        "FATE_DROPPED": protocol.DROPPED,
        "HEAD_KEY": protocol.HEAD_KEY,
        "ENTRIES_PREFIX": protocol.ENTRIES,
        "FORMAT_KEY": folder.FORMAT_KEY,
        "GLIBC_KEY": folder.GLIBC_KEY,
        "OID_CEILING_KEY": folder.OID_CEILING_KEY,
        "XID_CEILING_KEY": xids.CEILING_KEY,
        "XID_BASE_KEY": xids.BASE_KEY,
        "XID_COUNTER_KEY": protocol.XID_COUNTER_KEY,
        "OPEN_XIDS_PREFIX": protocol.OPEN_XIDS,
        "ABORTED_XIDS_PREFIX": protocol.ABORTED_XIDS,
        "COMMITTED_XIDS_PREFIX": protocol.COMMITTED_XIDS,
        "LOCAL_XIDS_PREFIX": protocol.LOCAL_XIDS,
        "POSITIONS_PREFIX": protocol.POSITIONS,
        "COUNTERS_KEY": protocol.COUNTERS_KEY,
        "SETTINGS_PREFIX": stored_settings.SETTINGS_PREFIX,
    }
    moments = _section("Moments", "MOMENT_")
    parts = [
        HEAD,
        _enum(_section("Verbs", "VERB_"), "Verb"),
        _enum(_section("Statuses", "ANSWER_"), "Status"),
        _enum(_section("Modes", "MODE_")),
        _enum(_section("Tasks of shards", "SHARDS_")),
        _enum(_section("Flags of requests", "FLAG_")),
        _enum(_section("Flags of answers", "FLAG_")),
        _enum(numbers),
        "".join(f"#define {name} UINT64CONST({value:#x})\n" for name, value in moments.items()),
        "".join(f"#define {name} {_bytes(value)}\n" for name, value in strings.items()),
    ]
    return "\n".join(parts)


if __name__ == "__main__":
    PATH.write_text(header())
