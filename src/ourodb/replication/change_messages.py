"""The bodies of CHANGES, by which a feed asks a node what its index of changes has of a table.

The node takes a bound, syncs its store, and answers with the entries up to that bound. So an answer without
``has_more`` names every write that the node had applied when the request arrived, and no crash takes an entry back.
"""

from __future__ import annotations

from typing import Final

import msgspec

from ourodb.storage.changes.names import Change, Cursor


class ChangesRead(msgspec.Struct, array_like=True):
    """The request.

    Attributes:
        after: from the node's last answer. For a node that has given none: ``Cursor(0, 0, expiry_bound(second))``.
        now_s: asks for what has expired up to this second. The reader reads the rows as of it or later, and never asks
            with an earlier one.
        changes_max: the most entries to answer with. 0 skips all: the answer's cursor is the end of the index.
        bound: of the answer that gave the cursor. A node that has lost writes up to it reports a gap.
    """

    incarnation: int
    after: Cursor
    now_s: int
    changes_max: int
    bound: int = 0


class Changes(msgspec.Struct, array_like=True):
    """The answer.

    Attributes:
        reached: the cursor for the next request; None if the node has no index to read yet. It doesn't know of the
            table or its ``cdc``, or is still entering the expiries of its rows.
        changes: without repetitions.
        has_more: entries up to the bound were left out.
        has_gap: the node may have applied writes since the request's cursor that it can't name any more. Entries were
            dropped, or the index is another one. For a cursor without an index: since the node has had the table.
            The answer then begins with the oldest entry that is left.
        whole_since_us: the index names all that the node has applied since then, by the node's clock; 0: ever.
        bound: the last stamp when the request arrived. A later cursor of this index that has reached it is behind all
            writes up to then, and so is any answer without ``has_more``.
        epoch: how far the node has applied the metadata log; no named write had a later schema.
        purged: no entry of the purge has a later stamp. Only in answers that skip all.
        has_cleared: the node has dropped the rows under a deletion among ``changes``, so its purge won't name them.
    """

    reached: Cursor | None
    changes: list[Change] = []
    has_more: bool = False
    has_gap: bool = False
    whole_since_us: int = 0
    bound: int = 0
    epoch: int = 0
    purged: int = 0
    has_cleared: bool = False


decode_changes_read: Final = msgspec.msgpack.Decoder(ChangesRead).decode
decode_changes: Final = msgspec.msgpack.Decoder(Changes).decode
