"""Picks the keyspaces and tables that the options name in a snapshot or a backup, with their new names and replication.

A name is taken as it is written; if nothing is called so, as CQL reads it: in lower case, or without its quotes.

A table that gets another name may lie beside the one that it was, so its indexes and views get other names too: the
table's new name takes the place of the old one at their beginning, or is put before them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from uuid import uuid5

from ourodb.backup.plan.options import RestoreError, RestoreOptions
from ourodb.cluster.metadata.seat_rules import ONLY_WHOLE
from ourodb.cql.schema.definitions import only_tables
from ourodb.cql.schema.model import Keyspace, Table, frozen_map
from ourodb.cql.schema.names import (
    POSTGRES_KEYSPACE,
    check_keyspace_name,
    check_table_name,
    is_system_keyspace,
    qualified,
)
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse
from ourodb.errors import InvalidRequest, RequestError

NAMES_SHOWN_MAX = 30


class NotThereError(RestoreError):
    """The options name a keyspace or a table that isn't there."""


@dataclass(frozen=True, slots=True)
class Selection:
    """What goes into one keyspace of the cluster.

    Attributes:
        name: of that keyspace.
        source: of the saved keyspace.
        tables: their saved names, by the name that each gets; empty: the whole keyspace.
    """

    name: str
    source: str
    tables: Mapping[str, str]

    def saved_name(self, table: str) -> str:
        return self.tables.get(table, table)

    def part_of(self, saved: Keyspace) -> Keyspace:
        """The saved keyspace with nothing but the chosen tables, under their new names, and the types that they use."""
        if not self.tables:
            return saved
        tables = {new: _renamed(saved.tables[old], new) for new, old in self.tables.items()}
        return replace(only_tables(saved, set(self.tables.values())), tables=frozen_map(tables))


def choose(options: RestoreOptions, keyspaces: Mapping[str, Keyspace], what: str) -> list[Selection]:
    """What the options name, in the order of the keyspaces' new names.

    Args:
        what: has these keyspaces, such as "the snapshot".
    Raises:
        NotThereError: a name isn't among them.
        RestoreError, RequestError: the options contradict each other, or a new name is invalid.
    """
    there = {name: keyspace for name, keyspace in keyspaces.items() if not is_system_keyspace(name)}
    named = [_keyspace(text, there) for text in options.keyspaces]
    if options.tables:
        choices = _of_tables(options.tables, there, named, what)
    elif absent := [source for source, _ in named if source not in there]:
        raise NotThereError(_absence(absent[0], there, what))
    else:
        choices = [Selection(new, source, {}) for source, new in named or [(name, name) for name in there]]
    if options.as_keyspace is not None:
        if len(choices) != 1 or choices[0].name != choices[0].source:
            raise RestoreError(
                f"--as {options.as_keyspace} is for the rows of one keyspace; say which with --keyspace NAME: {what}"
                f" has {listed(there)}"
            )
        choices = [replace(choices[0], name=_bare(options.as_keyspace))]
    found: dict[str, Selection] = {}
    for choice in choices:
        if is_system_keyspace(choice.name):
            raise RestoreError(f"keyspace {choice.name} belongs to the system")
        if POSTGRES_KEYSPACE in (choice.name, choice.source) and (
            choice.tables or choice.name != choice.source
        ):
            raise RestoreError(ONLY_WHOLE)
        check_keyspace_name(choice.name, InvalidRequest)
        if found.setdefault(choice.name, choice) is not choice:
            raise RestoreError(f"two keyspaces can't both be called {choice.name}")
    return [found[name] for name in sorted(found)]


def _absence(name: str, there: Collection[str], what: str) -> str:
    """Say that a keyspace isn't there.

    ``--keyspace postgres`` gets a hint, and isn't taken for PostgreSQL: it may name a dropped keyspace of CQL, and with
    ``--replace`` a wrong guess would discard PostgreSQL's data.
    """
    if name == POSTGRES_KEYSPACE:
        return f"{what} has no data of PostgreSQL, and so no keyspace {name}; it has {listed(there)}"
    hint = ". --postgres restores PostgreSQL, with all its databases" if POSTGRES_KEYSPACE in there else ""
    return f"{what} has no keyspace {name}; it has {listed(there)}{hint}"


def _keyspace(text: str, there: Mapping[str, Keyspace]) -> tuple[str, str]:
    """The saved name and the new one of ``NAME[=NEW]``."""
    written, equals, new = text.partition("=")
    name = _meant(written, there) or written
    return name, _bare(new) if equals else name


def _of_tables(
    texts: Sequence[str], there: Mapping[str, Keyspace], named: Sequence[tuple[str, str]], what: str
) -> list[Selection]:
    """The choices of ``--table [KEYSPACE.]NAME[=[KEYSPACE.]NEW]``.

    Args:
        named: by ``--keyspace``, each with its new name.
    """
    sources = list(dict.fromkeys(source for source, _ in named))
    wanted: dict[tuple[str, str], dict[str, str]] = {}
    for text in texts:
        written, equals, after = text.partition("=")
        source, table = _table(written, there, sources, what)
        new_keyspace, _, new = map(_bare, after.rpartition(".")) if equals else ("", "", table)
        places = [new_keyspace] if new_keyspace else [name for old, name in named if old == source]
        for place in places or [source]:
            check_table_name(place, new)
            if wanted.setdefault((place, source), {}).setdefault(new, table) != table:
                raise RestoreError(f"two tables can't both be called {qualified(place, new)}")
    for name in sources:
        if all(source != name for _, source in wanted):
            raise RestoreError(f"no --table is of keyspace {name}; restore it with a command of its own")
    return [Selection(place, source, tables) for (place, source), tables in wanted.items()]


def _table(text: str, there: Mapping[str, Keyspace], sources: Sequence[str], what: str) -> tuple[str, str]:
    """The saved keyspace and table of ``[KEYSPACE.]NAME``.

    Args:
        sources: the keyspaces to look in; none: all.
    """
    among = {name: there[name] for name in sources or there if name in there}
    if not sources and "." not in text:
        among.pop(POSTGRES_KEYSPACE, None)
    keyspace, _, table = text.rpartition(".")
    places = [one for one in among.values() if not keyspace or one.name == _meant(keyspace, among)]
    found = [(one.name, name) for one in places if (name := _meant(table, one.tables)) is not None]
    if len(found) > 1:
        raise RestoreError(
            f"keyspaces {', '.join(name for name, _ in found)} each have a table {table}; say --table"
            f" {found[0][0]}.{table}"
        )
    if found:
        return found[0]
    names = [qualified(one.name, name) for one in places or among.values() for name in one.tables]
    is_view = any(_meant(table, one.views) for one in places)
    where = f" in keyspace {', '.join(sources)}" if sources else ""
    hint = "a view comes with its table" if is_view else f"it has {listed(names)}"
    if POSTGRES_KEYSPACE in there and not is_view:
        cql_names = [name for name in names if POSTGRES_KEYSPACE not in name]
        raise NotThereError(
            f"{what} has no table {text}{where} in CQL{f', only {listed(cql_names)}' if cql_names else ''}. --table"
            " can't restore a table of PostgreSQL: restore a backup with --postgres into a second"
            " cluster, and copy the table from there with pg_dump --table"
        )
    raise NotThereError(f"{what} has no table {text}{where}; {hint}")


def _meant(written: str, names: Collection[str]) -> str | None:
    bare = _bare(written)
    return next((name for name in (bare, bare if '"' in written else bare.lower()) if name in names), None)


def _bare(written: str) -> str:
    return written.strip().strip('"')


def listed(names: Collection[str]) -> str:
    """Names for a message, in order; of many only the first."""
    more = f" and {len(names) - NAMES_SHOWN_MAX} more" if len(names) > NAMES_SHOWN_MAX else ""
    return ", ".join(sorted(names)[:NAMES_SHOWN_MAX]) + more or "none"


def _renamed(table: Table, name: str) -> Table:
    """The table under another name, with other ids, and with other names for its indexes and views."""
    if name == table.name:
        return table
    own = [*table.indexes, *table.views]
    # ``t_a`` and ``a`` would both become ``new_a``.
    is_ambiguous = any(f"{table.name}_{old}" in own for old in own)

    def following(old: str) -> str:
        return f"{name}_{old if is_ambiguous else old.removeprefix(f'{table.name}_')}"

    indexes = {following(old): replace(index, name=following(old)) for old, index in table.indexes.items()}
    views = {}
    for old, view in table.views.items():
        check_table_name(table.keyspace, following(old))
        shown = replace(view.table, name=following(old), id=uuid5(view.table.id, name), view_of=name)
        views[shown.name] = replace(view, table=shown)
    return replace(
        table, name=name, id=uuid5(table.id, name), indexes=frozen_map(indexes), views=frozen_map(views)
    )


def parse_replication(text: str | None) -> dict[str, str] | None:
    """The map of CREATE KEYSPACE; a plain number is SimpleStrategy's factor.

    Raises:
        RestoreError: it isn't one.
    """
    if text is None:
        return None
    if text.isdecimal():
        return {"class": "SimpleStrategy", "replication_factor": text}
    try:
        statement = parse(f"CREATE KEYSPACE k WITH replication = {text}")
    except RequestError as error:
        raise RestoreError(f"--replication {text} isn't a map of CREATE KEYSPACE: {error}") from error
    properties = statement.properties if isinstance(statement, ast.CreateKeyspace) else {}
    found = properties.get("replication")
    if not isinstance(found, dict) or len(properties) > 1:
        raise RestoreError(f"--replication {text} isn't a map of CREATE KEYSPACE")
    return found
