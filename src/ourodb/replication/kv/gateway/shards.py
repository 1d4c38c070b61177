"""Splits, places and shows the ranges of a space (``protocol.SHARDS``).

The keyspace's spans are the only record of what users have asked for. A new space inherits them from the one that it
replaces, and the cleaner removes them with a space's last rows.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Annotated, Final

import msgspec
from msgspec import structs

from ourodb.base import limits
from ourodb.cluster.metadata.commands import PlaceShards, Shard
from ourodb.cluster.metadata.shards import SPANS_MAX, key_at, shards_of, within
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest, OuroError
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.requests import Refused
from ourodb.replication.kv.gateway.spaces import Spaces
from ourodb.replication.kv.gateway.step_sender import ReplyToClient
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import (
    BORDERS,
    FAILED,
    FOLLOW,
    INHERIT,
    INVALID,
    OK,
    PLACE,
    SHOW,
    SPACE_BYTES,
    SPLIT,
    ShardTask,
)

Submit = Callable[[PlaceShards, Callable[[object], None]], None]
"""Hands a command to the metadata log, and calls back with an ``OuroError`` if it wasn't applied."""

Cleared = tuple[tuple[bytes, bytes], ...]
Place = tuple[tuple[tuple[str, int], ...], tuple[str, ...]]
"""A shard's replicas and leaders."""
NO_PLACE: Final[Place] = ((), ())
_Replicas = dict[str, Annotated[int, msgspec.Meta(ge=1, le=99)]]


def _shard_in(cells: Sequence[bytes]) -> Shard:
    first, end, replicas, *leaders = cells
    try:
        counts = msgspec.json.decode(replicas or b"{}", type=_Replicas, strict=False)
    except msgspec.DecodeError:
        raise Refused(
            'replicas gives a count for each data center, such as {"eu": 2, "us": 1}', INVALID
        ) from None
    names = dict.fromkeys(each.decode(errors="replace") for each in leaders)
    return Shard(first, end, tuple(sorted(counts.items())), tuple(names))


def _place_of(shards: Sequence[Shard], key: bytes) -> Place:
    return next(((each.replicas, each.leaders) for each in shards if each.first <= key < each.end), NO_PLACE)


def borders_of_places(shards: Sequence[Shard], first: bytes, end: bytes) -> list[bytes]:
    """Return the keys between two at which the wanted replicas or leaders change, and so no mere split point."""
    shards = within(shards, first, end)
    keys = sorted({first, *(key for each in shards for key in (each.first, each.end))} - {end})
    return [key for last, key in pairwise(keys) if _place_of(shards, last) != _place_of(shards, key)]


def placed_like(shards: Sequence[Shard], followed: dict[bytes, bytes], end: bytes) -> list[Shard]:
    """Return a shard from each border up to the next, placed like the key that ``followed`` has for the border."""
    return [
        Shard(border, following, *place)
        for border, following in pairwise([*sorted(followed), end])
        if (place := _place_of(shards, followed[border])) != NO_PLACE
    ]


def _on_metadata_outcome(answer: ReplyToClient, outcome: object) -> None:
    if isinstance(outcome, OuroError):
        answer(INVALID if isinstance(outcome, InvalidRequest) else FAILED, 0, [str(outcome).encode()])
    else:
        answer(OK, 1, [])


class Shards:
    """The shards, as one gateway sees and changes them."""

    def __init__(self, ranges: SeatRanges, spaces: Spaces, submit: Submit) -> None:
        self._ranges = ranges
        self._store = ranges.client.range_store
        self._spaces = spaces
        self._submit = submit

    @property
    def _view(self) -> ClusterView:
        return self._store.view

    def _shards_in(self, space: bytes) -> list[Shard]:
        return within(shards_of(self._view), space, end_of(space)) if space else []

    def carry_out(self, task: ShardTask, cells: list[bytes], answer: ReplyToClient) -> None:
        """Carry out one task of ``protocol.SHARDS``. Raises ``Refused``."""
        if not cells:
            answer(OK, len(shards_of(self._view)), [])
        elif task == SHOW:
            met = [
                one
                for one in self._ranges.all()
                if key_at(one.start) < end_of(cells[0]) and cells[0] < key_at(one.end)
            ]
            answer(
                OK,
                sum(
                    (one.first, one.end) != (cells[0], end_of(cells[0])) for one in self._shards_in(cells[0])
                ),
                [
                    cell
                    for one in sorted(met, key=lambda one: one.start)
                    for cell in self._describe_range(one)
                ],
            )
        elif task == SPLIT:
            self._add_wanted([Shard(key, end_of(key[:SPACE_BYTES])) for key in cells], answer)
        elif task == INHERIT and len(cells) == 3:
            # Also clear any placement rules already under the new key prefix. After a restore, the prefix may have
            # belonged to a table that the restore has replaced, and whose rules have stayed.
            self._add(self._inherited_shards(*cells), answer, self._spans_inside(cells[:1]))
        elif task == BORDERS and len(cells) == 2:
            answer(OK, 0, [*borders_of_places(shards_of(self._view), *cells)])
        elif task == FOLLOW and len(cells) >= 3 and len(cells) % 2:
            end, followed = cells[0], dict(zip(cells[2::2], cells[1::2], strict=True))
            self._add(placed_like(shards_of(self._view), followed, end), answer, ((min(followed), end),))
        elif task != PLACE or len(cells) < 3:
            raise Refused("a request for shards has the wrong cells")
        elif (shard := _shard_in(cells)).replicas or shard.leaders:
            self._add_wanted([shard], answer)
        else:
            self._submit(PlaceShards(((shard.first, shard.end),)), partial(_on_metadata_outcome, answer))

    def _inherited_shards(self, space: bytes, former: bytes, table: bytes) -> list[Shard]:
        def moved(key: bytes) -> bytes:
            return space + key[SPACE_BYTES:] if key.startswith(former) else end_of(space)

        # Copy the rules of the storage that the new one replaces (``former``). An index built CONCURRENTLY is committed
        # before its storage is made, so it names itself as ``former``, and has nothing to copy.
        if former and former != space and self._shards_in(former):
            return [
                structs.replace(each, first=moved(each.first), end=moved(each.end))
                for each in self._shards_in(former)
            ]
        # Otherwise follow the table, if that is placed as a whole. Only then does it have a rule with replicas or
        # leaders that begins at its very first key.
        whole = [
            each for each in self._shards_in(table) if each.first == table and (each.replicas or each.leaders)
        ]
        return [structs.replace(each, first=space, end=end_of(space)) for each in whole]

    def _add_wanted(self, shards: list[Shard], answer: ReplyToClient) -> None:
        live = {
            each.first for each in shards_of(self._view) + shards if not self._spaces.has_ended(each.first)
        }
        if len(live) > limits.SPANS_MAX:
            text = f"all relations together can have {limits.SPANS_MAX} parts; ourodb.place(table) frees a table's"
            raise Refused(text, INVALID)
        self._add(shards, answer)

    def _add(self, shards: list[Shard], answer: ReplyToClient, cleared: Cleared = ()) -> None:
        """Submit new split points and placement rules (shards) to the metadata log, and remove those in ``cleared``.

        Their number is limited. If the new ones wouldn't fit, also remove those of dropped tables, which would
        otherwise stay until the cleaner has deleted the rows.
        """
        present = shards_of(self._view)
        is_crowded = len(present) + len(shards) + 1 > SPANS_MAX
        ended = [
            (each.first, each.end)
            for each in present
            if is_crowded
            and self._spaces.has_ended(each.first)
            and each.end <= end_of(each.first[:SPACE_BYTES])
        ]
        if shards or cleared:
            self._submit(
                PlaceShards((*cleared, *ended), tuple(shards)), partial(_on_metadata_outcome, answer)
            )
        else:
            answer(OK, 0, [])

    def _spans_inside(self, spaces: Sequence[bytes]) -> Cleared:
        return tuple(
            (each.first, each.end)
            for each in shards_of(self._view)
            if any(space <= each.first and each.end <= end_of(space) for space in spaces)
        )

    def has_any_in(self, spaces: Sequence[bytes]) -> bool:
        """Whether these tables or indexes have split points or placement rules."""
        return bool(self._spans_inside(spaces))

    def remove(self, spaces: Sequence[bytes], done: Callable[[bool], None]) -> None:
        """Remove the split points and placement rules of emptied tables and indexes. Tell ``done`` if it worked."""
        command = PlaceShards(self._spans_inside(spaces))
        self._submit(command, lambda outcome: done(not isinstance(outcome, OuroError)))

    def _describe_range(self, one: Range) -> list[bytes]:
        view = self._view
        centers, keyspace = view.sites().centers, view.schema.keyspaces[POSTGRES_KEYSPACE]
        replicas = Counter(centers.get(node, "") for node in one.nodes)
        rule = keyspace.rule_at(one.start).replication
        is_cut = not any(at != one.start and one.has(at) for at in keyspace.borders)
        is_there = rule is keyspace.replication or (
            not one.target_replicas and replicas.keys() == rule.options.keys()
        )
        nodes = f"{{{','.join(map(str, one.nodes))}}}"
        texts = (
            one.id,
            nodes,
            json.dumps(replicas),
            centers.get(one.nodes[0], ""),
            "t" if is_cut and is_there else "f",
        )
        return [key_at(one.start), key_at(one.end), *(str(text).encode() for text in texts)]
