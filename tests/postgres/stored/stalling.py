"""``ouro`` of older releases, stalled so that a large commit's intents stay unresolved.

Each function may import only the packages of its release.
"""

from __future__ import annotations

import sys

KEYS_MIN = 3000
"""More than the catalog's own commits have."""
STALLED = "half of a large commit is resolved"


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
