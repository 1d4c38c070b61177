"""The operator's side of a load: begins it in the metadata log, or joins it, and follows it to its end.

A command that finds its restore under way joins it: it then looks at the target as it was, so that a newer backup or a
longer change log doesn't make it another restore. If the restore has ended while no command ran, the next one only says
so: it mustn't replace what clients have written since. If only this machine has the backup or its private key, the
command runs the nodes' loaders.

The cluster knows all that a restore needs, and ends it by itself. So the command and its loaders may die at any time.
A node that is down is waited for as long as it takes. The command gives up only if the loader of a node that is up
keeps failing, and then leaves the restore under way. It cancels the restore if the backup is damaged.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import closing, suppress
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from ourodb.backup.clients import answering, upload_client
from ourodb.backup.jobs import Job
from ourodb.backup.load.messages import (
    Begin,
    Begun,
    NodeState,
    Roles,
    Running,
    Settings,
    State,
    Wanted,
)
from ourodb.backup.plan.following import check_log_goes_on, find_to_follow, with_follow
from ourodb.backup.plan.options import Progress, RestoreError, RestoreOptions
from ourodb.backup.plan.precheck import precheck
from ourodb.backup.plan.search import RestorePoint, find, newest_of
from ourodb.backup.plan.selection import listed, parse_replication
from ourodb.backup.runner.probes import prove_readable
from ourodb.backup.targets.encryption import Identities
from ourodb.backup.targets.target import Target, in_order
from ourodb.base.machine import usable_cores
from ourodb.base.ports import MICROS
from ourodb.client.admin import AdminError, split
from ourodb.client.credentials import Credentials
from ourodb.cluster.metadata.restore_state import Ended, Source
from ourodb.cql.auth.resources import of_keyspace, of_table, of_tables
from ourodb.cql.schema.definitions import definition_of
from ourodb.cql.schema.names import qualified
from ourodb.errors import RequestError

POLL_SECONDS: Final = 0.1
PAUSE_SECONDS: Final = 2.0
"""Between two loaders of one node."""
UNSEEN_SECONDS_MAX: Final = 12 * 3_600
"""Later, the same command is a new restore: one that runs every night must restore every night."""

GO_ON: Final = "the same command goes on with the restore, and ouro restore --cancel gives it up"


class Supervisor:
    """Asks whichever node answers. Its methods raise RestoreError, or AdminError if a node refuses or none answers."""

    def __init__(self, options: RestoreOptions, addresses: Sequence[str]) -> None:
        self._options = options
        self._identities: Identities | None = None
        self._warnings: list[str] = []
        statuses = answering(addresses, self._warnings)
        self._client = client = upload_client(list(statuses), retry_timeout_s=options.retry_timeout_s)
        client.who = client.who.beyond(split(client.address))
        for address, status in statuses.items():
            client.reached |= {one["id"]: address for one in status["members"] if one["is_this_node"]}

    def begin(self, target: Target, progress: Progress) -> tuple[list[RestorePoint], Begun, int]:
        """Begin the restore, or join it. Returns what it reads, its beginning, and when it ended if it is over."""
        options, warnings = self._options, self._warnings
        self._identities = target.identities
        replication = parse_replication(options.replication)
        state = self._state()
        if state.restore is not None:
            found = _same_as(state.restore, options, target, warnings)
            if not found:
                raise RestoreError(
                    f"another restore is under way, of {names_of(state.restore)} from {state.restore.target}; its own"
                    " command goes on with it, and ouro restore --cancel gives it up"
                )
            return found, Begun(state.restore.id, is_joined=True, dropped=state.restore.dropped), 0
        last = state.last
        if last is not None and _is_news(last) and (found := _same_as(last, options, target, warnings)):
            return found, Begun(last.id, is_joined=True, dropped=last.dropped), last.ended_us
        found = find_to_follow(options, target, warnings)
        wanted = tuple(_wanted(one, replication) for one in found)
        is_encrypted = target.identities is not None
        request = Begin(target.address, wanted, is_encrypted or not target.has_scheme, options.replace)
        replays = options.follow or any(one.log is not None for one in found)
        if is_encrypted or replays:
            # A refusal shouldn't have to wait until all is read.
            self._ask("/restore/begin", msgspec.structs.replace(request, check_only=True))
        for one in found:
            if one.follow is not None:
                check_log_goes_on(target, one.follow.timeline, one.at_us)
                warnings += prove_readable(self._client, one.follow, one.saved.backup.name)
        if is_encrypted:
            precheck(target, found, progress)
        return found, msgspec.convert(self._ask("/restore/begin", request), Begun), 0

    def create_roles(self, found: Sequence[RestorePoint]) -> list[str]:
        """Create the roles that the cluster lacks, and return their names."""
        access = newest_of(found).view.access
        grants = tuple((role, resource, given) for (role, resource), given in access.grants.items())
        return list(self._ask("/restore/access", Roles(tuple(access.roles.values()), grants))["created"])

    def report(
        self, target: Target, found: Sequence[RestorePoint], begun: Begun, roles: list[str]
    ) -> dict[str, Any]:
        warnings = [*self._warnings, *begun.warnings, *_lost_grants(found, begun, roles)]
        keyspaces = {
            one.choice.name: {
                **one.report(),
                "created": one.choice.name in begun.created,
                "tables": {new: {"from": old} for new, old in sorted(_source(one).tables.items())},
            }
            for one in found
        }
        restored = {f"{name}.{table}" for name, one in keyspaces.items() for table in one["tables"]}
        return {
            "target": target.address,
            "joined": begun.is_joined,
            **({"follows": True} if self._options.follow else {}),
            "keyspaces": keyspaces,
            "replaced": [name for name in begun.dropped if name in restored],
            "dropped": [name for name in begun.dropped if name not in restored],
            "warnings": list(dict.fromkeys(warnings)),
            "roles": roles,
        }

    def watch(
        self, restore: int, show: Callable[[float, str], None], warn: Callable[[str], None]
    ) -> Settings | None:
        """Wait until the restore has succeeded, and return the cluster's settings if the node reports them.

        Args:
            show: gets the share that is loaded, and a few words.
        """
        retry_timeout_s = self._options.retry_timeout_s
        with self._client, closing(_Loaders(self._client.who, self._identities)) as loaders:
            stalls = _StallDetector(retry_timeout_s, warn)
            unknown_until_s = time.monotonic() + retry_timeout_s
            while not _has_succeeded(state := self._state(), restore):
                if state.restore is not None and state.restore.id == restore:
                    unknown_until_s = time.monotonic() + retry_timeout_s
                    if state.restore.is_relayed:
                        loaders.follow([self._reachable(node) for node in state.nodes])
                    if loaders.damage:
                        self._ask("/restore/cancel", {"restore": restore, "reason": loaders.damage})
                        raise _cancelled(loaders.damage)
                    stalls.check(state, loaders.errors)
                    show(sum(node.share for node in state.nodes) / (len(state.nodes) or 1), _waiting(state))
                elif time.monotonic() > unknown_until_s:
                    raise RestoreError(f"the node that answers knows nothing of this restore; {GO_ON}")
                time.sleep(POLL_SECONDS)
            show(1.0, "")
        return state.settings

    def acknowledge(self, restore: int) -> None:
        """Say that the operator knows of its end, so that the same command is a new restore from now on."""
        # The tables are there, whatever becomes of this.
        with suppress(AdminError):
            self._ask("/restore/seen", {"restore": restore})

    def cancel(self) -> Running:
        """Give up the restore that is under way, and return it."""
        running, sources = self._state().restore, self._options.sources
        if running is None:
            raise RestoreError("no restore from a backup is under way")
        if sources and Target(sources[0]).address != running.target:
            raise RestoreError(f"the restore under way is from {running.target}; name that, or no target")
        self._ask("/restore/cancel", {"restore": running.id, "reason": ""})
        return running

    def _state(self) -> State:
        state = msgspec.convert(self._ask("/restore/state", {}), State)
        self._client.learn(self._reachable(node).admin for node in state.nodes)
        return state

    def _reachable(self, node: NodeState) -> NodeState:
        return msgspec.structs.replace(node, admin=self._client.reached.get(node.node, node.admin))

    def _ask(self, path: str, request: object) -> dict[str, Any]:
        return self._client.ask(path, msgspec.json.encode(request))


def _is_news(last: Ended) -> bool:
    """Whether a restore has succeeded lately, and no command has said so."""
    return not (last.is_seen or last.error) and time.time() - last.ended_us / MICROS <= UNSEEN_SECONDS_MAX


def _same_as(
    earlier: Running | Ended, options: RestoreOptions, target: Target, warnings: list[str]
) -> list[RestorePoint]:
    """What the options name, if an earlier command asked for just that; else nothing."""
    if (earlier.target, earlier.replaces) != (target.address, options.replace):
        return []
    its_warnings: list[str] = []
    newest = in_order(source.backup for source in earlier.keyspaces)[-1]
    log_end_us = next((one.at_us for one in earlier.keyspaces if one.is_log_end or one.follow), None)
    try:
        found = with_follow(find(options, target, its_warnings, newest, log_end_us), options, target)
    except RestoreError, RequestError:
        return []
    if tuple(map(_source, found)) != earlier.keyspaces:
        return []
    warnings += its_warnings
    return found


def _source(one: RestorePoint) -> Source:
    choice = one.choice
    tables = {name: choice.saved_name(name) for name in one.keyspace.tables}
    source = Source(
        choice.name,
        choice.source,
        one.saved.backup.name,
        one.at_us,
        tables,
        not choice.tables,
        follow=one.follow,
    )
    if one.log is None:
        return source
    return msgspec.structs.replace(source, timeline=one.log.replay.timeline, is_log_end=one.log.is_latest)


def _wanted(one: RestorePoint, replication: dict[str, str] | None) -> Wanted:
    source, definition = _source(one), definition_of(one.keyspace, one.choice.name)
    renamed = {new: old for new, old in source.tables.items() if new != old}
    return Wanted(
        definition,
        source.source,
        source.backup,
        source.at_us,
        source.is_whole,
        replication,
        renamed,
        max(one.saved.view.seat.number, 0 if one.log is None else one.log.head.seat),
        one.saved.view.cluster_id,
        one.saved.backup.ended_us,
        source.timeline,
        source.is_log_end,
        source.follow,
    )


def _lost_grants(found: Sequence[RestorePoint], begun: Begun, created_roles: Collection[str]) -> list[str]:
    """Warn of the grants that went with a DROP. They don't come back, since they may have been revoked before it."""
    lost: dict[str, list[str]] = {}
    for one in [] if begun.is_joined else found:
        name, access = one.choice.name, one.saved.view.access
        new = (
            {of_keyspace(name): name, of_tables(name): f"the tables of {name}"}
            if name in begun.created
            else {}
        )
        for table in one.keyspace.tables:
            if f"{name}.{table}" not in begun.dropped:
                new[of_table(name, table)] = qualified(name, table)
        for role, resource in access.grants:
            if resource in new and role not in created_roles and not access.is_superuser(role):
                lost.setdefault(role, []).append(new[resource])
    return [
        f"role {role} had permissions on {listed(names)}, which aren't restored; GRANT them again"
        for role, names in lost.items()
    ]


def names_of(restore: Running) -> str:
    names = []
    for source in restore.keyspaces:
        names += (
            [source.keyspace] if source.is_whole else [f"{source.keyspace}.{name}" for name in source.tables]
        )
    return listed(names)


def _has_succeeded(state: State, restore: int) -> bool:
    if state.last is None or state.last.id < restore:
        return False
    if state.last.id > restore:
        raise RestoreError("the restore has ended, and so has a later one; look whether its tables are there")
    if state.last.error:
        raise _cancelled(state.last.error)
    return True


def _cancelled(reason: str) -> RestoreError:
    return RestoreError(f"the restore was cancelled, and has changed no table: {reason}")


def _waiting(state: State) -> str:
    """A few words beside the bar."""
    left = [node for node in state.nodes if not node.is_done]
    if not left:
        return "all nodes have their rows"
    last = min(left, key=lambda node: (node.is_up, node.share))
    others = f" and {len(left) - 1} more" if len(left) > 1 else ""
    return f"waits for node {last.node}{'' if last.is_up else ' (down)'}{others}"


class _StallDetector:
    """Tells the operator what holds the restore up, each thing once while it lasts."""

    def __init__(self, retry_timeout_s: float, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._retry_timeout_s = retry_timeout_s
        self._reported: list[str] = []
        self._loaded = 0.0
        self._progress_s = time.monotonic()
        """When no loader failed, or some node got on."""

    def check(self, state: State, errors_here: dict[int, str]) -> None:
        """Raises RestoreError if the loader of a node that is up fails, and no node has got on for too long."""
        failures = [
            f"node {node.node} can't be loaded: {error}"
            for node in state.nodes
            if node.is_up and not node.is_done and (error := node.error or errors_here.get(node.node))
        ]
        loaded = sum(node.share for node in state.nodes)
        if not failures or loaded != self._loaded:
            self._loaded, self._progress_s = loaded, time.monotonic()
        elif time.monotonic() - self._progress_s > self._retry_timeout_s:
            raise RestoreError(f"{failures[0]}; once that is mended, {GO_ON}")
        troubles = [state.waits_for, *failures] if state.waits_for else failures
        for trouble in troubles:
            if trouble not in self._reported:
                self._warn(trouble)
        self._reported = troubles


class _Loaders:
    """The loaders on this machine: a process for each node, and no more at a time than there are cores.

    Attributes:
        errors: by node, why its last loader failed, until the next one has sent something.
        damage: what a loader has found damaged.
    """

    def __init__(self, who: Credentials, identities: Identities | None) -> None:
        self.errors: dict[int, str] = {}
        self.damage = ""
        self._who = who
        self._identities = identities
        self._jobs: dict[int, Job] = {}
        self._next_s: dict[int, float] = {}
        self._jobs_max = usable_cores()
        # Loaders are killed, and would leave their own behind.
        self._scratch = TemporaryDirectory(prefix="ouro-restore-", ignore_cleanup_errors=True)

    def follow(self, nodes: Sequence[NodeState]) -> None:
        """Have loaders run for the nodes that need one, and for no others."""
        wanted = {node.node: node.admin for node in nodes if node.is_up and node.admin and not node.is_done}
        for node, job in list(self._jobs.items()):
            if job.state == "running" and node in wanted:
                if job.progress.get("bytes"):
                    self.errors.pop(node, None)
                continue
            job.stop()
            del self._jobs[node]
            self._next_s[node] = time.monotonic() + PAUSE_SECONDS
            self.errors[node] = job.error
            if job.progress.get("is_damage"):
                self.damage = job.error
        # A node whose loaders fail comes last.
        for node in sorted(wanted, key=lambda node: self._next_s.get(node, 0.0)):
            is_due = node not in self._jobs and self._next_s.get(node, 0.0) <= time.monotonic()
            if is_due and len(self._jobs) < self._jobs_max:
                request = {
                    "admin": wanted[node],
                    "data": self._who.folder or None,
                    "cache": self._scratch.name,
                    "identities": self._identities,
                }
                self._jobs[node] = Job(["restore-job"], request, variables=self._who.variables(), nice=0)

    def close(self) -> None:
        for job in self._jobs.values():
            job.stop()
        self._scratch.cleanup()
