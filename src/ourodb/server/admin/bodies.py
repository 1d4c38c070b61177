"""The bodies of admin requests (``routes``). Nodes and ranges go by their numbers; unknown keys are ignored."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET, Struct, UnsetType

from ourodb.base.ports import NodeId


class Scope(Struct):
    """One keyspace, or one of its tables; by default all."""

    keyspace: str | None = None
    table: str | None = None


class Lookup(Scope):
    """With a table, the partition to find: the text of its key's one column, or a list."""

    key: Any = None


class Extras(Lookup):
    """What an overview adds. A keyspace adds its ranges; "" stands for the ring with its primaries."""

    keyspaces: bool | int | None = False
    """All keyspaces with the sizes of their tables, and this node's slow statements."""
    last_hour: bool | int | None = False


class Ranges(Struct):
    keyspace: str | None = None
    range: int | None = None
    """Only this one, and without its size."""
    relations: bool = False
    """Add the tables and indexes of PostgreSQL that lie in each."""
    sizes: bool = True
    """If false, no range is measured, and the members without replicas are asked too, to see that they answer."""
    values: bool = False
    """Add what ``/range-keys`` answers, if PostgreSQL lets everybody in anyway."""


class Lead(Struct):
    range: int
    node: NodeId


class Handover(Struct):
    node: NodeId | None = None


class Servers(Struct):
    all_serve: bool


class Storage(Struct):
    history_s: int | None = None
    copies: int | dict[str, int] | None = None
    """In all, or for each data centre."""


class Move(Struct, rename={"source": "from"}):
    range: int
    source: NodeId
    to: NodeId


class Split(Struct):
    range: int
    at: str | None = None
    """The new range's first token or key; by default the middle."""


class Merge(Struct):
    range: int


class Removal(Struct):
    node: NodeId | UnsetType = UNSET
    nodes: list[NodeId] | UnsetType = UNSET
    force: bool | None = False

    def numbers(self, default: NodeId) -> list[NodeId]:
        if self.nodes is not UNSET:
            return list(dict.fromkeys(self.nodes))
        return [default if self.node is UNSET else self.node]


class Healing(Struct):
    pause: bool | None = False
    resume: bool | None = False
    now: bool | None = False


class Recovery(Struct):
    confirm: bool = False


class Clock(Struct):
    accept: bool = False


class Upgrade(Struct):
    finish: bool = False


class User(Struct):
    name: str
    password: str


class Faults(Struct):
    cut: tuple[str, ...] = ()
    """ADDRESS:PEER-PORT of all nodes to be cut off from."""
    detours: bool | int | None = False
    """Only the direct links break."""


class Snapshot(Struct):
    name: str
