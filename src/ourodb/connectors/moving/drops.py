"""Drops the copies of tables that the source has dropped, or that are excluded now.

Tables are known by their OIDs, so one that was renamed isn't taken for dropped. Nothing is dropped with CASCADE.
"""

from __future__ import annotations

from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving import exclusions, progress, schema
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import USER_SCHEMAS, Ledger
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string


def read_oids(source: Session) -> dict[str, int]:
    """The OIDs of the tables that the dump creates, by their quoted names."""
    found = source.rows(
        f"""SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND {USER_SCHEMAS} AND c.oid NOT IN {exclusions.EXCLUDED}
            AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')"""
    )
    return {".".join(map(identifier, parts)): oid for oid, *parts in found}


def store_exclusions(ends: Ends, ledger: Ledger, *, accepts_loss: bool) -> None:
    """Keep this command's patterns for later ones. A mistyped pattern must not cost a finished copy."""
    if ends.excluded == ledger.facts.get("excluded", []):
        return
    copied = set(ledger.facts.get("oids", {}).values())
    if (
        names := [one.name for one in exclusions.read(ends.source) if one.oid in copied]
    ) and not accepts_loss:
        raise ImportProblem(
            f"--exclude-table would drop the cluster's copy of {', '.join(names)}; add --accept-loss to allow that"
        )
    ledger.store({"excluded": ends.excluded})


def follow(ends: Ends, ledger: Ledger, display: Display, oids: dict[str, int]) -> None:
    """Drop the tables that aren't among these any more, and forget the entries of the schema that go with them."""
    _forget_entries(ends, ledger)
    known, present = ledger.facts.get("oids", {}), set(oids.values())
    if gone := _droppable(ends.target, [name for name, oid in known.items() if oid not in present]):
        facts: progress.Facts = {"oids": oids, "before drop": sorted(_titles(ends))}
        for name in gone:
            facts |= progress.forget(name)
        shown = ", ".join(gone.values())
        try:
            with ledger.commit(facts):
                ends.target.rows(f"DROP TABLE {', '.join(gone)}")
        except StatementFailed as failure:
            display.say(f"The cluster keeps its copy of {shown}: {failure.reason}.")
        else:
            display.say(f"Dropped the copy of {shown}.")
            _forget_entries(ends, ledger)
    if ledger.facts.get("oids") != oids:
        ledger.store({"oids": oids})


def _droppable(target: Session, names: list[str]) -> dict[str, str]:
    """Those of the tables that would take no other partition along, each with its short name."""
    return dict(
        target.rows(
            f"""WITH gone AS (
                SELECT * FROM unnest(ARRAY[{", ".join(map(quote_string, names))}]::text[]) AS name,
                    to_regclass(name) AS copy WHERE copy IS NOT NULL)
            SELECT name, copy::text FROM gone
            WHERE NOT EXISTS (SELECT FROM pg_partition_tree(copy) WHERE relid NOT IN (SELECT copy FROM gone))"""
        )
    )


def _titles(ends: Ends) -> set[str]:
    return {one.title for one in schema.dump(ends.target, gives_way=False)}


def _forget_entries(ends: Ends, ledger: Ledger) -> None:
    """Entries that a drop has removed must be restored again if the source has a new table of that name."""
    if before := ledger.facts.get("before drop"):
        lost = set(before) - _titles(ends)
        facts = [fact for fact, title in schema.restored(ledger).items() if title in lost]
        ledger.store(dict.fromkeys([*facts, "before drop"]))
