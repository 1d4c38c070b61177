"""The scripts of PostgreSQL and pgvector about collations and searches, in databases with en_US.UTF-8.

Those about GIN run with ``enable_seqscan = off``, until a script sets it otherwise. Both sides search vectors
exactly: pgvector's own indexes leave out nulls, zero vectors and far rows, and OuroDB scans tables as small as these.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.postgres.packages import extension_tests
from tests.postgres.suites import regression
from tests.postgres.suites.servers import Server, on_plain
from tests.postgres.suites.statements import ORDER, OTHER, PLAN, SAME, WARNED, Statement, compare
from tests.postgres.suites.verdicts import Outcomes, Verdict

LOCALES = ("en_US", "sv_SE", "tr_TR", "de_DE")
"""Without these collate.linux.utf8 skips itself."""
OF_POSTGRES = ("collate.linux.utf8", "collate.icu.utf8", "gin", "jsonb", "tsearch")
APPROXIMATE = ("vector/hnsw", "vector/ivfflat")
OF_EQUALS = "name another of two equal texts"
OF_VECTORS = "lack a limit or a notice of pgvector's own indexes"
EXPLAINED = {
    ("regress/collate.icu", "CREATE UNIQUE INDEX ON test3"): OF_EQUALS,
    ("regress/collate.icu", "ON t1.c = t2.c AND t1.c = t2.b GROUP BY 1"): OF_EQUALS,
    ("regress/gin", "select gin_clean_pending_list"): "count the pages of GIN's pending list",
    (APPROXIMATE, "CREATE INDEX"): OF_VECTORS,
    ("vector/ivfflat", "TRUNCATE"): OF_VECTORS,
    ("vector/hnsw_sparsevec", "ARRAY[1001]"): OF_VECTORS,
}
"""Why a statement differs, by its script and a part of its text."""


def _scripts(only: Sequence[str]) -> Iterator[tuple[str, Path]]:
    """By names such as ``pg_trgm/pg_word_trgm``, which begin with that of their database."""
    groups = {"regress": [regression.originals() / "sql" / f"{name}.sql" for name in OF_POSTGRES]}
    for extension, folder in extension_tests().items():
        groups[extension] = sorted(
            folder.glob("sql/*.sql"), key=lambda path: ("CREATE EXTENSION" not in path.read_text(), path)
        )
    if unknown := set(only) - set(groups):
        raise SystemExit(f"{', '.join(unknown)}: the groups are {', '.join(groups)}")
    for group in only or groups:
        yield from ((f"{group}/{path.stem}", path) for path in groups[group])


def run(server: Server, only: Sequence[str]) -> Outcomes:
    outcomes, database = {}, ""
    for name, script in _scripts(only):
        if not name.startswith(f"{database}/"):
            database = name.partition("/")[0]
            server.renew(database, "LOCALE_PROVIDER libc LOCALE 'en_US.UTF-8'")
            for locale in LOCALES:
                server.execute(
                    f"""CREATE COLLATION IF NOT EXISTS pg_catalog."{locale}" (locale = '{locale}.utf8')""",
                    database,
                )
            if database == "vector":
                server.execute("CREATE EXTENSION vector", database)
        folder = script.parents[1]
        variables = regression.STYLES | {"PGDATABASE": database, "PG_ABS_SRCDIR": str(folder)}
        if name.startswith(APPROXIMATE):
            variables["PGOPTIONS"] += " -c enable_indexscan=off -c cpu_index_tuple_cost=1000"
        elif database != "vector" and "collate" not in name:
            variables["PGOPTIONS"] += " -c enable_seqscan=off"
        outcomes[name] = server.client(
            name, regression.PSQL, variables, regression.SCRIPT_S, script=script, folder=folder
        )
        if outcomes[name].rstrip().endswith("\\quit"):
            server.faults.append(f"{name} has skipped itself")
    return outcomes


def baseline(only: Sequence[str]) -> Outcomes:
    return on_plain("searches", list(_scripts(only)), lambda server: run(server, only), locales=LOCALES)


def _is_alike(statement: Statement) -> bool:
    return statement.kind in (SAME, PLAN, WARNED) or (
        statement.kind == ORDER and "order by" not in statement.text.lower()
    )


def judge(plain: Outcomes, ours: Outcomes) -> Verdict:
    scripts, counts, differences, unknown = dict(_scripts(())), Counter(), [], []
    for name, transcript in plain.items():
        for statement in compare(scripts[name].read_text(), transcript, ours[name]):
            if _is_alike(statement):
                counts[statement.kind] += 1
                continue
            reasons = (
                why
                for (script, part), why in EXPLAINED.items()
                if name.startswith(script) and part in statement.text
            )
            reason = next(reasons, OTHER)
            counts[reason] += 1
            unknown += [f"{name}:{statement.line}"] * (reason == OTHER)
            differences.append(regression.described(name, statement))
    summary = f"statements of {len(plain)} scripts give the same rows, or differ for a known reason:"
    summary += "".join(f"\n{count:7,} {kind}" for kind, count in counts.most_common())
    return Verdict(counts.total() - counts[OTHER], counts.total(), summary, differences, unknown)
