"""Restores what ``ouro backup`` wrote into a running cluster.

The command finds the backups and moments (``backup.plan.search``), begins a restore in the metadata log, and follows it
(``backup.load.supervisor``). The nodes load their own rows, and all tables appear at once. A command that finds its
restore under way joins it: it then looks at the target as it was, so that a newer backup doesn't make it another
restore. If the restore has ended while no command ran, the next one only says so: it mustn't replace what clients have
written since.

With ``--merge`` or ``--as`` the rows go to tables that clients use, so the command sends them as writes
(``backup.merge.sender``).
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

from ourodb.backup.contents.moments import moment_text
from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.load.messages import Begin, Begun, Roles, Running, Wanted
from ourodb.backup.load.supervisor import GO_ON, watch
from ourodb.backup.merge.sender import Sender, TableWork, sent_text
from ourodb.backup.plan.options import Asked, RestoreError
from ourodb.backup.plan.search import Found, find
from ourodb.backup.plan.selection import listed, parse_replication
from ourodb.backup.targets.target import Target, in_order
from ourodb.base.ports import MICROS, Pairs
from ourodb.cli.output import say, say_result
from ourodb.cli.restore.bar import progress
from ourodb.cli.restore.cluster import Cluster
from ourodb.client.admin import AdminError
from ourodb.cluster.metadata.restore_state import Ended, Source
from ourodb.cql.auth.resources import of_keyspace, of_table, of_tables
from ourodb.cql.schema.definitions import definition_of
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import qualified
from ourodb.errors import RequestError

UNSEEN_SECONDS_MAX = 12 * 3_600
"""Later, the same command is a new restore: one that runs every night must restore every night."""


def into_cluster(asked: Asked) -> None:
    """Restore from a target, and print the result."""
    is_sent = asked.add or asked.target is not None
    if len(asked.sources) > 1:
        raise RestoreError("a restore takes one target of backups, or only snapshots")
    if is_sent and asked.replace:
        raise RestoreError("--merge and --as add rows to what is there, so they don't go with --replace")
    if asked.resume_at is not None and not is_sent:
        raise RestoreError(
            "--resume-at is for --merge and --as; without it, the same command goes on by itself"
        )
    target = Target(asked.sources[0])
    if is_sent:
        _send(asked, target)
        return
    with closing(Cluster(asked)) as cluster:
        _load(asked, target, cluster)


def cancel(asked: Asked) -> None:
    """Give up the restore that is under way."""
    with closing(Cluster(asked)) as cluster:
        running = cluster.state().restore
        if running is None:
            raise RestoreError("no restore from a backup is under way")
        if asked.sources and Target(asked.sources[0]).address != running.target:
            raise RestoreError(f"the restore under way is from {running.target}; name that, or no target")
        cluster.cancel(running.id)
    text = f"cancelled the restore of {_names_of(running)} from {running.target}; it has changed no table"
    say_result({"cancelled": running.id, "target": running.target}, text, as_json=asked.as_json)


# The nodes load the rows


def _load(asked: Asked, target: Target, cluster: Cluster) -> None:
    began_s = time.monotonic()
    found, begun, ended_us = _begin(asked, target, cluster)
    try:
        roles = cluster.bring_roles(_roles(found)) if asked.is_everything else []
        warnings = [*cluster.warnings, *begun.warnings, *_lost_grants(found, begun, roles)]
        report = {**_report(target, found, begun, warnings), "roles": roles}
        if not asked.as_json:
            say("\n".join(_plan(found, report, is_over=bool(ended_us))))
        watch(cluster, begun.restore, asked.patience_s)
    except KeyboardInterrupt:
        raise RestoreError(f"interrupted; {GO_ON}") from None
    except AdminError as error:
        raise RestoreError(f"{error}; {GO_ON}") from error
    report["seconds"] = round(time.monotonic() - began_s, 3)
    text = f"restored {listed([name for one in found for name in one.names])} in {report['seconds']:.1f} s"
    if ended_us:
        text = f"that restore ended at {moment_text(ended_us)}, after its command; another run would be a new one"
    say_result(report, text, as_json=asked.as_json)
    # The tables are there, whatever becomes of this.
    with suppress(AdminError):
        cluster.have_seen(begun.restore)


def _begin(asked: Asked, target: Target, cluster: Cluster) -> tuple[list[Found], Begun, int]:
    """Begin the restore, or join it. Returns what it reads, its beginning, and when it ended if it is over."""
    replication = parse_replication(asked.replication)
    state = cluster.state()
    if state.restore is not None:
        found = _same_as(state.restore, asked, target, cluster.warnings)
        if not found:
            raise RestoreError(
                f"another restore is under way, of {_names_of(state.restore)} from {state.restore.target}; its own"
                " command goes on with it, and ouro restore --cancel gives it up"
            )
        return found, Begun(state.restore.id, is_joined=True, dropped=state.restore.dropped), 0
    last = state.last
    if last is not None and _is_news(last) and (found := _same_as(last, asked, target, cluster.warnings)):
        return found, Begun(last.id, is_joined=True, dropped=last.dropped), last.ended_us
    found = find(asked, target, cluster.warnings)
    wanted = tuple(_wanted(one, replication) for one in found)
    return found, cluster.begin(Begin(target.address, wanted, not target.has_scheme, asked.replace)), 0


def _is_news(last: Ended) -> bool:
    """Whether a restore has succeeded lately, and no command has said so."""
    return not (last.is_seen or last.error) and time.time() - last.ended_us / MICROS <= UNSEEN_SECONDS_MAX


def _same_as(earlier: Running | Ended, asked: Asked, target: Target, warnings: list[str]) -> list[Found]:
    """What the options name, if an earlier command asked for just that; else nothing."""
    if (earlier.target, earlier.replaces) != (target.address, asked.replace):
        return []
    its_warnings: list[str] = []
    try:
        found = find(asked, target, its_warnings, in_order(source.backup for source in earlier.keyspaces)[-1])
    except (RestoreError, RequestError):
        return []
    if tuple(map(_source, found)) != earlier.keyspaces:
        return []
    warnings += its_warnings
    return found


def _source(one: Found) -> Source:
    choice = one.choice
    tables = {name: choice.saved_name(name) for name in one.keyspace.tables}
    return Source(
        choice.name, choice.source, one.saved.backup.name, one.saved.at_us, tables, not choice.tables
    )


def _wanted(one: Found, replication: dict[str, str] | None) -> Wanted:
    source, definition = _source(one), definition_of(one.keyspace, one.choice.name)
    renamed = {new: old for new, old in source.tables.items() if new != old}
    return Wanted(
        definition, source.source, source.backup, source.at_us, source.is_whole, replication, renamed
    )


def _roles(found: Sequence[Found]) -> Roles:
    """Those of the newest backup that is read."""
    access = max(found, key=lambda one: one.saved.backup.cut.moment_us).saved.view.access
    grants = tuple((role, resource, given) for (role, resource), given in access.grants.items())
    return Roles(tuple(access.roles.values()), grants)


def _lost_grants(found: Sequence[Found], begun: Begun, created_roles: Collection[str]) -> list[str]:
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


def _names_of(restore: Running) -> str:
    names = []
    for source in restore.keyspaces:
        names += (
            [source.keyspace] if source.is_whole else [f"{source.keyspace}.{name}" for name in source.tables]
        )
    return listed(names)


def _report(target: Target, found: Sequence[Found], begun: Begun, warnings: Sequence[str]) -> dict[str, Any]:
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
        "keyspaces": keyspaces,
        "replaced": [name for name in begun.dropped if name in restored],
        "dropped": [name for name in begun.dropped if name not in restored],
        "warnings": list(dict.fromkeys(warnings)),
    }


def _plan(found: Sequence[Found], report: Mapping[str, Any], *, is_over: bool) -> list[str]:
    """What the operator reads while ``--cancel`` can still undo it."""
    lines = [f"! {warning}" for warning in report["warnings"]]
    if report["roles"]:
        lines.append(f"created the roles {listed(report['roles'])}")
    if is_over:
        return lines + _moments(found, "restored")
    lines += _moments(found, "going on with" if report["joined"] else "restoring")
    if report["replaced"]:
        lines.append(f"at its end this replaces {', '.join(report['replaced'])}")
    if report["dropped"]:
        lines.append(f"at its end this drops {', '.join(report['dropped'])}, which didn't exist then")
    return lines


def _moments(found: Sequence[Found], doing: str) -> list[str]:
    """A line for each moment that is read."""
    names: dict[str, list[str]] = {}
    for one in found:
        text = f"as of {moment_text(one.saved.at_us)}, from backup {one.saved.backup.name}"
        names.setdefault(f"{text} ({one.why})" if one.why else text, []).extend(one.names)
    return [f"{doing} {listed(its)} {text}" for text, its in names.items()]


# The command sends the rows


def _send(asked: Asked, target: Target) -> None:
    sender = Sender(asked, by_names=True)
    found = find(asked, target, sender.warnings)
    sender.warn_of_roles([role.name for role in _roles(found).roles])
    newest = max((one.saved.backup for one in found), key=lambda backup: backup.cut.moment_us)
    if asked.at is None and asked.backup is None and not any(one.why for one in found):
        sender.same_source = f"--backup {newest.name} "
    with ExitStack() as open_readers, progress() as bar:
        readers: dict[str, BackupReader] = {}
        work = []
        for one in found:
            backup, saved = one.saved.backup, one.saved.keyspace
            if backup.name not in readers:
                readers[backup.name] = open_readers.enter_context(BackupReader(target, backup))
            for name, table in sorted(one.keyspace.tables.items()):
                scans = partial(_scans, readers[backup.name], one, saved.tables[one.choice.saved_name(name)])
                work.append(TableWork(one.choice.name, table, scans, one.saved.at_us))
        chosen = {one.choice.name: one.keyspace for one in found}
        report = sender.run(
            bar, chosen, work, lambda status: status["cluster_id"] == str(newest.cut.cluster_id)
        )
    for one in found:
        report["keyspaces"][one.choice.name] |= one.report()
    warnings = [f"! {warning}" for warning in report["warnings"]]
    say_result(report, *warnings, *_moments(found, "read"), sent_text(asked, report), as_json=asked.as_json)


def _scans(reader: BackupReader, one: Found, table: Table, start: bytes) -> list[Pairs]:
    return [reader.scan(one.choice.source, table, start, None, one.saved.at_us)]
