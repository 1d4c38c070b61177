"""The state that a node gossips about itself.

A state has a generation (the second in which the node's process started), a beat (the process's uptime, as its
heartbeat) and a map of small fields: the epoch of the metadata log that it has applied, its load, its hints, and texts
for display. Each change of a field gets the next version. Only the node itself makes new beats and versions; the others
pass them on. So the state with the greater generation, then with the greater version, is the newer one, and all nodes
converge in whatever order they hear them.

A delta holds the fields whose version is greater than ``since``. A receiver that has everything up to ``since`` has
everything up to the delta's version afterwards; it ignores a delta that would leave a gap. A node keeps and passes on
fields that it doesn't know, so releases can mix.

Source: van Renesse, Dumitriu, Gough, Thomas 2008, "Efficient reconciliation and flow control for anti-entropy
protocols" (Scuttlebutt).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec

from ourodb.base.limits import (
    GOSSIP_FIELDS_MAX,
    GOSSIP_NAME_LENGTH_MAX,
    GOSSIP_STATE_BYTES_MAX,
    GOSSIP_TEXT_LENGTH_MAX,
)
from ourodb.cluster.gossip.columns import Number
from ourodb.errors import OuroError

EPOCH: Final = "epoch"
LOAD_BYTES: Final = "load_bytes"
HINTS: Final = "hints"
"""The size of its store, and how many hints it holds for other nodes."""
DRAINED: Final = "drained"
"""1 once it has been without hints and logged batches in this run: it has passed on what earlier runs left."""
STOPPING: Final = "stopping"
REQUESTS: Final = "requests_per_s"
ANSWER: Final = "answer_us"
"""Its clients' request rate and latency: for display (``query.session.rate``)."""
VERSION: Final = "version"
DISK_FREE_BYTES: Final = "disk_free_bytes"
MEMORY_BYTES: Final = "memory_bytes"
"""Its release, free disk space, and resident memory: for display (``server.admin.vitals``)."""
COMPILED: Final = "compiled"
"""1 if it runs compiled code, else 0."""
DISK_SHORTAGE: Final = "disk_shortage"
"""By how many stages its ``ports.DiskRoom`` is below AMPLE; not sent until its disk is full."""
LEADS: Final = "leads"
"""The term in which it leads the metadata log; 0 when it doesn't."""
COPYING: Final = "copying"
"""Its streaming progress in a move, as text for display."""
BYTES_LEFT: Final = "bytes_left"
"""Its estimate of what it has yet to copy in a move, for display; 0: it has none."""
HANDS_OVER: Final = "hands_over"
"""Not empty: the node has lost ranges in a move, and has yet to hand over their rows
(``replication.ring.streaming.cleanup``)."""
REPAIR: Final = "repair"
"""The repair that an operator asked for, and this node's progress in it (``replication.ring.repair``)."""
MISSED: Final = "missed"
"""The nodes that missed writes whose hints this node has lost, and since when."""
COMPARED: Final = "compared_s"
"""The time up to which all its data has been compared with the other replicas; 0: some of it never was."""
FEATURE_LEVEL: Final = "knows"
"""Its feature level (``cluster.gossip.features``)."""
HELD_LEVEL: Final = "holds"
"""Its release's level, if it holds the upgrade and announces a lower one."""
ASKS: Final = "asks"
"""The security that it requires of its clients (``cql.auth.demands``)."""
RESTORED: Final = "restored"
"""Not empty: the node started from a snapshot, and no other node had a newer metadata log."""
FROM_SNAPSHOT: Final = "from_snapshot"
"""Not empty: the node's store comes from a snapshot, and its range replicas may still lack entries."""
LOADING: Final = "loading"
"""Its progress in a restore from a backup (``backup.load.receiver``)."""
UNEQUAL: Final = "unequal"
"""In how many ranges it lately found a replica that differs from most (``replication.ranges.replica.scrub``)."""
DETOURS: Final = "detours"
"""The peers that it reaches only through a third node, each as "peer:relay" (``replication.detours``)."""
SLOW: Final = "slow"
"""Not empty: what is slow about the node, which wants to lead nothing (``replication.ranges.placement.slow_nodes``)."""
VIEWS_BUILT: Final = "views_built"
"""It has built all materialized views up to this incarnation; not sent if there are no views."""
POSTGRES: Final = "postgres"
"""The address and state of its PostgreSQL, for display (``postgres.status``); sent only with --postgres."""
POSTGRES_TROUBLES: Final = "postgres_troubles"
"""The count of its servers' recent crashes, a blank, and why it has lately handed PostgreSQL over, if it has."""
POSTGRES_OPTIONS: Final = "postgres_options"
"""A fingerprint of its --postgres-password, and a warning (``postgres.status_options``)."""
NO_PASSWORD: Final = "none"
"""That fingerprint, of a node without the option."""
POSTGRES_RULES: Final = "postgres_rules"
"""1 if the rules for logins of its last server keep anybody out."""
SAFE_POINT: Final = "safe_point"
"""The second before which its PostgreSQL reads nothing, and the session that holds it back (``snapshot_holder``)."""
CHANGE_LOG: Final = "change_log"
"""Its archiver's timeline, position and error (``backup.log.state``)."""
APPROXIMATE: Final = (LOAD_BYTES, HINTS)
"""Fields for display, whose small changes aren't worth sending to a thousand nodes."""
APPROXIMATE_PARTS: Final = 64
"""A change of less than one part in so many is small."""

Value = int | str
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=GOSSIP_NAME_LENGTH_MAX)]
FieldValue = (
    Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
    | Annotated[str, msgspec.Meta(max_length=GOSSIP_TEXT_LENGTH_MAX)]
)
Fields = Annotated[dict[Name, tuple[Number, FieldValue]], msgspec.Meta(max_length=GOSSIP_FIELDS_MAX)]


class OversizedState(OuroError):
    """This node's state would be larger than gossip allows."""


class Delta(msgspec.Struct, array_like=True, frozen=True):
    """The changes of one node's state between two versions.

    Attributes:
        node: whose state.
        since: it has all changes after this version; 0: the whole state.
        version: it has all changes up to this version.
        fields: name to (version, value).
    """

    node: Number
    generation: Number
    beat: Number
    since: Number
    version: Number
    fields: Fields

    def is_sound(self) -> bool:
        """Whether all fields have versions between ``since`` and ``version``."""
        return self.since <= self.version and all(
            self.since < version <= self.version for version, _ in self.fields.values()
        )


@dataclass(slots=True)
class NodeState:
    """One node's state, as far as this node knows it.

    Attributes:
        generation: the start of its process in seconds since 1970, or a little more; 0: nothing is known.
        beat: the uptime of its process, in units of GOSSIP_BEAT_MS; grows each round.
        version: of the last change of a field.
        fields: name to (version, value).
    """

    generation: int = 0
    beat: int = 0
    version: int = 0
    fields: dict[str, tuple[int, Value]] = field(default_factory=dict)

    @property
    def epoch(self) -> int:
        """The last entry of the metadata log that the node has applied; 0 when not known."""
        return self.number(EPOCH)

    @property
    def requests_per_s(self) -> int:
        """The approximate request rate of its clients."""
        return self.number(REQUESTS)

    @property
    def answer_us(self) -> int:
        """The latency of its clients' requests; 0 when there are none."""
        return self.number(ANSWER)

    @property
    def is_stopping(self) -> bool:
        """Whether it has announced a clean stop."""
        return bool(self.number(STOPPING))

    @classmethod
    def of_new_process(cls, generation: int) -> NodeState:
        """A node's own state at its start. It has STOPPING already, so there is always room to set that."""
        return cls(generation, 0, 1, {STOPPING: (1, 0)})

    def number(self, name: str) -> int:
        """A field that is a number; 0 when there is none."""
        value = self.fields.get(name, (0, 0))[1]
        return value if isinstance(value, int) else 0

    def text(self, name: str) -> str:
        """A field that is text; empty when there is none."""
        value = self.fields.get(name, (0, ""))[1]
        return value if isinstance(value, str) else ""

    def values(self) -> dict[str, Value]:
        """All fields, by name, in order."""
        return {name: value for name, (_, value) in sorted(self.fields.items())}

    def change(self, changes: dict[str, Value]) -> bool:
        """Set fields of the node's own state, under the next version.

        Returns:
            Whether anything changed enough to be sent.
        Raises:
            OversizedState: too many fields, or too large ones. Nothing was changed.
        """
        news = {name: value for name, value in changes.items() if self._is_news(name, value)}
        if not news:
            return False
        version = self.version + 1
        fields = self.fields | {name: (version, value) for name, value in news.items()}
        if len(fields) > GOSSIP_FIELDS_MAX:
            raise OversizedState(f"gossip doesn't carry more than {GOSSIP_FIELDS_MAX} fields")
        try:
            msgspec.convert(fields, Fields)
        except msgspec.ValidationError as error:
            raise OversizedState(f"gossip doesn't carry this: {error}") from error
        bytes_needed = len(msgspec.msgpack.encode(fields))
        if bytes_needed > GOSSIP_STATE_BYTES_MAX:
            raise OversizedState(
                f"{bytes_needed} bytes of state, of {GOSSIP_STATE_BYTES_MAX} that gossip carries"
            )
        self.version, self.fields = version, fields
        return True

    def delta(self, node: int, since: int) -> Delta:
        """What changed after version ``since`` of this generation."""
        fields = {name: stamped for name, stamped in self.fields.items() if stamped[0] > since}
        return Delta(node, self.generation, self.beat, since, self.version, fields)

    def merge(self, delta: Delta) -> bool:
        """Take what is newer. Commutative, idempotent; no number ever goes back within a generation.

        Returns:
            Whether anything was newer.
        """
        if delta.generation != self.generation:
            if delta.generation < self.generation or delta.since:
                return False
            self.generation, self.beat, self.version = delta.generation, delta.beat, delta.version
            self.fields = dict(delta.fields)
            return True
        is_newer = delta.beat > self.beat
        if is_newer:
            self.beat = delta.beat
        if delta.since <= self.version < delta.version:
            self.fields.update(delta.fields)
            self.version = delta.version
            is_newer = True
        return is_newer

    def forget(self) -> None:
        """Reset the state to unknown."""
        self.generation = self.beat = self.version = 0
        self.fields = {}

    def _is_news(self, name: str, value: Value) -> bool:
        if name not in self.fields:
            return True
        known = self.fields[name][1]
        if name in APPROXIMATE and isinstance(known, int) and isinstance(value, int):
            return abs(value - known) * APPROXIMATE_PARTS > abs(known)
        return value != known
