"""The steps before a copy: make a plan for a source, or read a plan and hold it against its source.

Neither changes the cluster, nor the source unless the import's own log blocks its writes. A plan's file is replaced
only if no work would be lost with it: the operator hasn't edited it, and no import of a database has begun under it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import msgspec
import xxhash

from ourodb.connectors import addresses
from ourodb.connectors.addresses import Address
from ourodb.connectors.cluster import Cluster
from ourodb.connectors.importing import destination, mistakes, names, plan_file, proposal, queries
from ourodb.connectors.importing.destination import Destination
from ourodb.connectors.importing.layouts import consistency_of, create_types, layout_of
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.report import Report, comments_of, report_of
from ourodb.connectors.importing.source import Description, Publisher, column_names, open_source
from ourodb.connectors.importing.state import name_of
from ourodb.connectors.problems import ImportProblem

SUFFIX: Final = ".toml"


@dataclass(frozen=True)
class Wishes:
    """What the command line says about a new plan.

    Attributes:
        tables: names or patterns; none for all.
        into: the one table for all files.
    """

    path: Path | None
    keyspace: str
    tables: Sequence[str]
    options: Mapping[str, str]
    into: str = ""


@dataclass(frozen=True)
class Planned:
    """Attributes:
    is_new: the file was written just now.
    guesses: as in ``Description``, of a new plan.
    """

    path: Path
    plan: Plan
    report: Report
    is_new: bool = False
    guesses: tuple[str, ...] = ()


def make(
    address: Address, wishes: Wishes, queries_path: Path | None, cluster: Cluster | None = None
) -> Planned:
    """Propose a plan and write it, or take the one that the operator has for this source.

    Args:
        cluster: for files, whose plan follows the keyspace and the tables that are there.
    """
    existing: dict[str, Destination] = {}
    if cluster and wishes.into:
        wishes = _for_one_table(address, wishes, cluster)
        if (layout := layout_of(cluster, wishes.keyspace, wishes.into)).columns:
            existing[wishes.into] = Destination(wishes.keyspace, layout)
    # Before the description: a table that is created between the two must not count as left out.
    known = _known(address, wishes.options)
    description = _describe(address, wishes.options, existing)
    if not description.tables:
        raise ImportProblem(f"{address.text} has no tables that this user may see; check the database's name")
    parsed = _queries(description, queries_path)
    proposals = proposal.propose(description, parsed)
    chosen = _chosen(list(proposals), wishes.tables, is_file=address.kind == "files")
    name = names.keyspace_name(description.name)
    keyspace, path = wishes.keyspace or name, wishes.path or Path(name + SUFFIX)
    if wishes.into:
        appended = msgspec.structs.replace(proposals[wishes.into].table, name=wishes.into, append=True)
        proposals[wishes.into] = replace(proposals[wishes.into], table=appended)
    elif cluster and (
        existing := destination.prepared(cluster, keyspace, [proposals[one].table for one in chosen], path)
    ):
        description = _describe(address, wishes.options, existing)
    for one in (one for one in description.tables if one.name in existing):
        why = "the table exists, and keeps its types, its key and its rows"
        proposals[one.name] = proposal.Proposal(existing[one.name].table_for(one), why, {})
    tables = [proposals[one].table for one in chosen]
    plan = proposal.plan_of(address.text, keyspace, description, tables, wishes.options)
    plan = msgspec.structs.replace(plan, known=known)
    if cluster and (consistency := consistency_of(cluster, keyspace)):
        types = tuple(create_types(cluster, keyspace)) if existing else plan.types
        options = {**plan.options, "user_types": json.dumps(types)} if existing else plan.options
        plan = msgspec.structs.replace(plan, consistency=consistency, types=types, options=options)
    if path.exists() and (why := _why_kept(path, address)):
        _check_is_wished(path, why, plan, wishes)
        return read(path, address.password, queries_path)
    for mistake in mistakes.in_plan(plan):
        if mistake.key == "keyspace":
            raise ImportProblem(f"--{mistake}")
    report = report_of(plan, description, proposals, parsed)
    if cluster and wishes.into in existing:
        from ourodb.connectors.importing.files.numbering import check_appending, first_file

        if found := first_file(cluster, plan, address.paths, wishes.options):
            option, note = found
            plan.options[option] = "0"
            report.notes.append(note)
        check_appending(cluster, plan, address.paths, wishes.options)
    plan_file.write(path, plan, comments_of(report))
    return Planned(path, plan_file.read(path), report, is_new=True, guesses=description.guesses)


def _for_one_table(address: Address, wishes: Wishes, cluster: Cluster) -> Wishes:
    """Other files get another plan, so that each import into the table has its own state."""
    from ourodb.connectors.importing.files.source import FileSource

    keyspace = wishes.keyspace or destination.keyspace_with(cluster, wishes.into)
    destination.check_reachable(cluster, keyspace, wishes.into)
    options = {**wishes.options, "into": wishes.into}
    if wishes.tables:
        with closing(FileSource(address.paths, options)) as source:
            chosen = _chosen(source.file_names, wishes.tables, is_file=False)
            options |= {f"{name}.skip": "true" for name in source.file_names if name not in chosen}
    digest = xxhash.xxh32_hexdigest(ascii([keyspace, address.text]).encode())
    path = wishes.path or Path(f"{wishes.into}-{digest}{SUFFIX}")
    return replace(wishes, path=path, keyspace=keyspace, tables=(), options=options)


def _known(address: Address, options: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    if address.kind == "files":
        return {}
    with closing(open_source(address.text, address.password, options)) as source:
        return column_names(source)


def _describe(
    address: Address, options: Mapping[str, str], existing: Mapping[str, Destination]
) -> Description:
    if not existing:
        with closing(open_source(address.text, address.password, options)) as source:
            return source.describe()
    from ourodb.connectors.importing.files.source import FileSource

    with closing(FileSource(address.paths, options)) as files:
        return files.describe({name: one.type_for for name, one in existing.items()})


def checked(path: Path, password: str) -> tuple[Plan, list[str]]:
    """A plan to carry out, and the source's tables and columns that it leaves out. The run names newer ones."""
    plan = plan_file.read(path)
    # To describe files is to read them whole, and their source notices by itself if they have changed.
    # Once the import has begun, the comparison finds what a further edit would merge.
    if addresses.parse(plan.source).kind == "files" and (_is_begun(path) or not plan_file.is_edited(path)):
        return plan, []
    report = read(path, password, None).report
    return plan, [
        *(name for name in report.left_out if not plan.known or name in plan.known),
        *(
            f"{one.source}.{name}"
            for one in report.tables
            for name in one.left_out
            if not plan.known or name in plan.known.get(one.source, ())
        ),
    ]


def read(path: Path, password: str, queries_path: Path | None) -> Planned:
    """Raises ImportProblem with the plan's mistakes."""
    plan = plan_file.read(path)
    is_file = addresses.parse(plan.source).kind == "files"
    with closing(open_source(plan.source, password, plan.options)) as source:
        # A migration that has blocked the writes may also be why the plan is refused.
        if isinstance(source, Publisher) and (name := name_of(path)):
            source.free_writes(name)
        appended = {one.source: Destination(plan.keyspace, one) for one in plan.tables if one.append}
        description = (
            _describe(addresses.parse(plan.source), plan.options, appended) if appended else source.describe()
        )
        mistakes.refuse_any(path, list(mistakes.against_source(plan, description, is_file=is_file)))
        # From then on the comparison after each copy finds keys that two rows have.
        if not _is_begun(path):
            mistakes.refuse_any(path, list(mistakes.among_rows(plan, description, source)))
    parsed = _queries(description, queries_path)
    return Planned(path, plan, report_of(plan, description, proposal.propose(description, parsed), parsed))


def _queries(description: Description, path: Path | None) -> list[queries.Parsed]:
    """The operator's, and then the source's that are about its tables."""
    given = queries.split(plan_file.text_of(path)) if path else []
    if path and not given:
        raise ImportProblem(
            f"{path} has no queries; write SQL into it, with a semicolon after each statement"
        )
    frequent = sorted(description.queries, key=lambda query: -query.calls)
    parsed = queries.parse_all([*given, *frequent], description.dialect, description.tables)
    return parsed[: len(given)] + [one for one in parsed[len(given) :] if one.uses]


def _chosen(tables: Sequence[str], wished: Sequence[str], *, is_file: bool) -> list[str]:
    chosen: set[str] = set()
    for said in wished:
        for word in [said] if said in tables else filter(None, map(str.strip, said.split(","))):
            found = (
                [word]
                if word in tables
                else [one for one in tables if fnmatchcase(one.lower(), word.lower())]
            )
            if not found and is_file:
                raise ImportProblem(
                    f'--table chooses among the files and sheets ({", ".join(tables)}), and none is called "{word}".'
                    f" To put the rows into a table of that name, write --into {word}"
                )
            if not found:
                raise ImportProblem(
                    f'--table: the source has no table "{word}"; {mistakes.meant(word, tables)}'
                )
            chosen.update(found)
    return [name for name in tables if name in chosen or not chosen]


def _is_begun(path: Path) -> bool:
    return path.with_suffix(".import").exists()


def _why_kept(path: Path, address: Address) -> str:
    if plan_file.is_edited(path):
        return "has your edits"
    if not _is_begun(path):
        return ""
    # A file's plan depends on nothing but the file; a database's would change with its statistics.
    is_same_file = address.kind == "files" and plan_file.read(path).source == address.text
    return "" if is_same_file else "belongs to an import that has begun"


def _check_is_wished(path: Path, why: str, new: Plan, wishes: Wishes) -> None:
    advice = "edit it, or name another file with --plan"
    try:
        kept = plan_file.read(path)
    except ImportProblem as problem:
        raise ImportProblem(f"{path} {why}, so it stays; {advice}\n{problem}") from None
    is_same = {
        "source": kept.source == new.source,
        "keyspace": wishes.keyspace in ("", kept.keyspace),
        "choice of tables": not wishes.tables
        or {t.source for t in kept.tables} == {t.source for t in new.tables},
        "option": wishes.options.items() <= kept.options.items(),
    }
    for what in (what for what, is_so in is_same.items() if not is_so):
        raise ImportProblem(f"{path} {why}, and another {what}; {advice}")
