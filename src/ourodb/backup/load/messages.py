"""The requests and responses of the admin port for restores from backups, as JSON with bytes in base64.

====================  ===========================  ==========================================================
``/restore/begin``    upload of ``Begin``          ``Begun``; an equal request joins the restore under way
``/restore/state``    nothing                      ``State``, of the whole cluster
``/restore/cancel``   ``restore``, ``reason``      ``restore``: the one that was cancelled
``/restore/seen``     ``restore``                  nothing; the operator knows of its end
``/restore/work``     nothing                      ``Work``, of the node that is asked
``/restore/piece``    upload (``backup.load.pieces``)   ``written``: false if it has the span, or refuses the file
``/restore/file``     upload (``piece_files``)     nothing
``/restore/access``   upload of ``Roles``          ``created``: the names of the roles that were missing
====================  ===========================  ==========================================================
"""

from __future__ import annotations

from uuid import UUID

import msgspec

from ourodb.backup.plan.locations import as_requested
from ourodb.cluster.metadata.restore_state import Ended, Follow, Source
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.auth.model import Role
from ourodb.cql.schema.cql_text import alterable_options


class Wanted(msgspec.Struct, frozen=True):
    """A keyspace to restore, or some of its tables; the other attributes are those of ``Source``.

    Attributes:
        definition: as it was, with the names that it gets here (``cql.schema.definitions.definition_of``).
        replication: replaces the definition's if the keyspace is new; includes ``class``.
        tables: the names in the backup of the tables that have others here.
        seat: the number of the backup's seat, or of the latest one in the replayed log.
        cluster_id: of the cluster that took the backup.
        ended_us: when the backup was complete.
    """

    definition: bytes
    source: str
    backup: str
    at_us: int
    is_whole: bool = False
    replication: dict[str, str] | None = None
    tables: dict[str, str] = {}
    seat: int = 0
    cluster_id: UUID | None = None
    ended_us: int = 0
    timeline: str = ""
    is_log_end: bool = False
    follow: Follow | None = None


class Begin(msgspec.Struct, frozen=True):
    """The request to begin a restore.

    Attributes:
        is_relayed: the operator's command sends the nodes their rows.
        replace: restored tables take the place of those with their names, and a whole keyspace loses all others.
        check_only: change nothing.
    """

    target: str
    keyspaces: tuple[Wanted, ...]
    is_relayed: bool = False
    replace: bool = False
    check_only: bool = False


class Begun(msgspec.Struct, frozen=True):
    """The response to ``Begin``.

    Attributes:
        restore: its id; 0 if it was only checked.
        is_joined: it was under way already.
        created: the keyspaces that were missing.
        dropped: the tables that it will replace or drop, as ``keyspace.table``.
    """

    restore: int
    is_joined: bool = False
    created: tuple[str, ...] = ()
    dropped: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class Running(msgspec.Struct, frozen=True):
    """The restore under way; see ``Restore``."""

    id: int
    target: str
    began_us: int
    keyspaces: tuple[Source, ...]
    is_relayed: bool = False
    replaces: bool = False
    dropped: tuple[str, ...] = ()


class NodeState(msgspec.Struct, frozen=True):
    """The progress of a node that holds restored rows.

    Attributes:
        admin: HOST:PORT of its admin port; empty until its gossip has arrived.
        share: of its positions, how much it has loaded, 0 to 1.
        error: why its loader failed last.
    """

    node: int
    admin: str
    is_up: bool
    is_done: bool
    share: float
    error: str = ""


class Settings(msgspec.Struct, frozen=True):
    """The settings of a cluster that may differ from those in a backup after its restore.

    Attributes:
        keyspaces: for each of the last restore, the values of its options as CQL.
    """

    cluster_id: UUID
    has_schedule: bool
    keyspaces: dict[str, dict[str, str]]


def settings_of(view: ClusterView) -> Settings:
    last, keyspaces = view.restores.last, view.schema.keyspaces
    names = [] if last is None else [source.keyspace for source in last.keyspaces]
    options = {name: alterable_options(as_requested(view, name)) for name in names if name in keyspaces}
    return Settings(view.cluster_id, view.backups.schedule is not None, options)


class State(msgspec.Struct, frozen=True):
    """The restores of a cluster.

    Attributes:
        waits_for: a sentence for the operator, if more than the loading holds the restore up.
        settings: None during a restore.
    """

    restore: Running | None = None
    last: Ended | None = None
    nodes: tuple[NodeState, ...] = ()
    waits_for: str = ""
    settings: Settings | None = None


class Missing(msgspec.Struct, frozen=True):
    """The rows of one table that a node has yet to load.

    Attributes:
        keyspace, table: their names in the backup.
        incarnation: the table's, here.
        spans: positions [start, end), ascending; an end of None is the end of all.
        timeline: as of ``Source``.
    """

    backup: str
    at_us: int
    keyspace: str
    table: str
    incarnation: int
    spans: tuple[tuple[bytes, bytes | None], ...]
    timeline: str = ""


class Work(msgspec.Struct, frozen=True):
    """What one node has yet to load.

    Attributes:
        restore: 0 if the node knows of none.
    """

    restore: int = 0
    target: str = ""
    tables: tuple[Missing, ...] = ()


class Roles(msgspec.Struct, frozen=True):
    """The roles of a backup.

    Attributes:
        grants: (role, resource, permissions), with the names that keyspaces and tables have here.
    """

    roles: tuple[Role, ...]
    grants: tuple[tuple[str, str, tuple[str, ...]], ...] = ()
