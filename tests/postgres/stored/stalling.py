"""``ouro`` of older releases, stalled so that commits' intents stay unresolved.

Each function may import only the packages of its release.
"""

from __future__ import annotations

import sys
from pathlib import Path

KEYS_MIN = 3000
"""More than the catalog's own commits have."""
STALLED = "half of a large commit is resolved"
NO_FLUSHED, NO_INTENTS = Path("no-flushed"), Path("no-intents")
"""Files in the nodes' working directory."""


def main() -> None:
    """0.3.0, whose gateway never asks to resolve the second half of the intents."""
    from ourodb import cli
    from ourodb.replication.ranges.open_transactions import steps
    from ourodb.replication.ranges.open_transactions.errand import Errand

    send, heard, resolved = Errand._send, Errand._heard, set()

    def stalls(errand) -> bool:
        return errand._step == steps.RESOLVE and len(errand.keys) >= KEYS_MIN

    def send_first_half(errand, piece, start, end) -> None:
        if not stalls(errand) or start < len(errand.keys) // 2:
            send(errand, piece, start, end)

    def count(errand, piece, start, end, reply) -> None:
        if stalls(errand) and reply.status == steps.DONE:
            resolved.update(piece)
            if len(resolved) >= len(errand.keys) // 2:
                print(
                    f"{STALLED}: {len(resolved)} of {len(errand.keys)} intents", file=sys.stderr, flush=True
                )
        heard(errand, piece, start, end, reply)

    Errand._send, Errand._heard = send_first_half, count
    cli.main()


def without_resolver() -> None:
    """0.5.0, whose leaders resolve only those flushed intents that a request meets."""
    from ourodb import cli
    from ourodb.replication.kv.replica.intent_resolver import IntentResolver

    IntentResolver._resolve_next = lambda *_: None
    cli.main()


def on_demand() -> None:
    """0.6.0, which resolves no flushed intents while ``NO_FLUSHED`` exists, and no others while ``NO_INTENTS`` does."""
    from ourodb import cli
    from ourodb.replication.kv.gateway.commit import Commit
    from ourodb.replication.kv.replica.intent_resolver import IntentResolver
    from ourodb.replication.ranges.transactions.recovery import Recovery

    def stall(owner: type, name: str, switch: Path) -> None:
        method = getattr(owner, name)
        setattr(owner, name, lambda *given, **named: None if switch.exists() else method(*given, **named))

    for name in ("push", "_resolve_next"):
        stall(IntentResolver, name, NO_FLUSHED)
    for owner, name in ((Commit, "_resolve"), (Recovery, "_ask_all"), (Recovery, "ask_for_record")):
        stall(owner, name, NO_INTENTS)
    cli.main()


def on_demand_and_saving() -> None:
    """Like ``on_demand``. Its replicas also store the stalled intents and records, as they do to compact a log."""
    from ourodb.replication.ranges.replica.intents import Intents
    from ourodb.replication.ranges.replica.row_intents import RowIntents

    Intents.should_save = RowIntents.should_save = property(lambda _: NO_INTENTS.exists())
    on_demand()
