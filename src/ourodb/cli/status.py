"""``ouro status``: what needs attention, worst first, and every node as the one that is asked sees it."""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final

import typer
from rich.console import Group, RenderableType
from rich.text import Text

from ourodb.base.installer import how_to_install
from ourodb.cli.admin import client_of, names
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.console import ago, fitted, known, news, print_report, room_for, sentence, size
from ourodb.cli.output import INDENT, nodes_are
from ourodb.cli.relations import full_name, printable, quoted
from ourodb.client.admin import AdminError

MOVEMENTS: Final = {
    "join": "joining",
    "leave": "leaving",
    "remove": "removed",
    "replace": "replaced",
    "heal": "given up",
    "rebalance": "rebalancing",
}

LESS_NEEDED: Final = (
    *("compared", "host", "tokens", "rack", "metadata", "epoch", "data centre", "folder", "clock", "version"),
    *("memory", "disk free", "load"),
)
"""Columns that go into a second table where the terminal is narrow, in this order."""
RIGHT: Final = ("id", "tokens", "owns", "load", "disk free", "memory", "epoch", "clock", "hints")

SHARED: Final = {
    "version": "version {}",
    "data centre": "data centre {}",
    "rack": "rack {}",
    "host": "host {}",
    "tokens": "{} tokens",
    "epoch": "epoch {}",
}
"""Columns that a narrow terminal replaces with one sentence, if all nodes have the same value."""

OF_OVERVIEW: Final = ("servers", "hot_tables", "hot_rows", "rising_keys")

LOCATIONS_SHOWN: Final = 5
OLD_TABLES_SHOWN: Final = 10
FEEDS_SHOWN: Final = 5
"""Followers of changes that get a line each."""


def status(
    keyspace: Annotated[str | None, typer.Argument(help="Show each node's share of this keyspace.")] = None,
    keys: Annotated[
        bool,
        typer.Option(
            "--keys",
            help="Show the keys of PostgreSQL's most contended rows. Needs a superuser or the secret.",
        ),
    ] = False,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show the cluster's nodes, and any problems."""
    asked = None if keyspace is None else {"keyspace": keyspace}
    client = client_of(admin, data)
    report = client.ask("/status", asked)
    if "postgres" in report:
        with suppress(AdminError):
            report["postgres"]["old_format"] = client.ask("/old-tables")
            live = client.ask("/overview").get("postgres", {})
            report["postgres"] |= {name: live[name] for name in OF_OVERVIEW if name in live}
        if keys:
            report["postgres"] |= client.ask("/hot-rows")
    if any(member.get("is_compiled") is False for member in report["members"]):
        with suppress(AdminError):
            report["uncompiled"] = client.ask("/uncompiled")["nodes"]
    return print_report(report, partial(rendered, names=names(admin, data)), as_json=as_json)


def rendered(
    report: Mapping[str, Any], columns: int, names: Mapping[str, str] | None = None
) -> RenderableType:
    """Render the response of /status for a terminal of this width; ``names`` are local nodes' folders by address."""
    members = report["members"]
    up = sum(member["state"] == "UP" for member in members)
    own = next(member["id"] for member in members if member["is_this_node"])
    count = "1 node" if len(members) == 1 else f"{len(members)} nodes"
    head = [
        Text.assemble(
            ("Cluster ", "dim"),
            (report["cluster_name"], "bold"),
            f": {count}, {up} up, ",
            (f"as node {own} at {report['address']} sees it", "dim"),
        )
    ]
    if "page" in report:
        head.append(Text.assemble("Live in a browser: ", (report["page"], "bold")))
    if report.get("keyspace") is not None:
        head.append(sentence(f"A node owns the part of {report['keyspace']} that it has a replica of."))
    building = [
        f"{one['keyspace']}.{one['name']} gets the rows that were there before it: {one['done']:.0%} at this node"
        for one in report.get("building", ())
    ]
    going_on = [
        format_move(report["move"]) if report.get("move") else "",
        format_transactions(report),
        *building,
    ]
    parts: list[Sequence[RenderableType]] = [
        _attention(report),
        head,
        _tables(report, columns, names or {}),
        _postgres(report),
        [sentence(standby["text"])] if (standby := report.get("standby")) else [],
        _history_holders(report),
        _servers(report, columns),
        _hot_tables(report, columns),
        _hot_rows(report, columns),
        [sentence(text) for text in format_rising_keys(report)],
        [
            sentence(text)
            for text in format_old_indexes(report) + format_unordered(report) + format_old_objects(report)
        ],
        [sentence(text) for text in going_on if text],
        [sentence(text) for text in format_locations(report)],
        [sentence(text) for text in format_feeds(report)],
        [sentence(text) for text in report.get("backups", {}).get("texts", ())],
        [sentence(text) for text in format_compiling(report)],
    ]
    return Group(*[line for part in parts if part for line in (Text(""), *part)][1:])


def _attention(report: Mapping[str, Any]) -> list[Text]:
    """Format the current problems, worst first, with their remedies."""
    lines: list[Text] = []
    items = report.get("attention", ())
    for item in items:
        lines += map(news, item["texts"])
        if item["remedy"]:
            lines.append(sentence(f"{INDENT}> {item['remedy']}"))
    said = {text for item in items for text in item["texts"]}
    healing = report.get("healing", {"nodes": (), "is_paused": False})
    others = list(report["warnings"])
    if healing["is_paused"] and not healing["nodes"]:
        others.append("healing is paused (ouro heal --resume)")
    return [*lines, *(news(text) for text in others if text not in said)]


def _postgres(report: Mapping[str, Any]) -> list[RenderableType]:
    if (postgres := report.get("postgres")) is None:
        return []
    return [sentence(postgres["text"]), Text(postgres["url"], "bold", no_wrap=True, overflow="ignore")]


def _history_holders(report: Mapping[str, Any]) -> list[RenderableType]:
    lines: list[RenderableType] = []
    for one in report.get("postgres", {}).get("history_holders", ()):
        names = ", ".join(f"{name} {one[name]}" for name in ("user", "database", "application") if one[name])
        session = f"Session {one['pid']} on node {one['node']} ({names or 'a background worker'})"
        lines.append(
            sentence(
                f"{session} holds the history back: its snapshot is {one['snapshot_age_s'] // 60} min old"
            )
        )
        lines.append(
            sentence(f"{INDENT}> If the disks fill up, end it: SELECT pg_terminate_backend({one['pid']})")
        )
    return lines


def _servers(report: Mapping[str, Any], columns: int) -> list[RenderableType]:
    rows = [
        {
            "server": Text(str(one["node"])),
            "clients": Text(f"{one['clients']:,}"),
            "commits/s": Text(f"{one['commits_per_s']:,.0f}"),
            "aborts/s": Text(f"{one['aborts_per_s']:,.0f}"),
            "cache hits": Text("" if one["hit_percent"] is None else f"{one['hit_percent']:.1f}%"),
        }
        for one in report.get("postgres", {}).get("servers", ())
    ]
    return [fitted(rows, columns, less_needed=list(rows[0])[:1:-1], right=tuple(rows[0]))] if rows else []


def _hot_tables(report: Mapping[str, Any], columns: int) -> list[RenderableType]:
    rows = [
        {
            "hottest table": Text(full_name(one)),
            "rows read/s": Text(f"{one['read_per_s']:,.1f}"),
            "rows written/s": Text(f"{one['written_per_s']:,.1f}"),
        }
        for one in report.get("postgres", {}).get("hot_tables", ())
    ]
    return [fitted(rows, columns, less_needed=(), right=tuple(rows[0])[1:])] if rows else []


def _hot_rows(report: Mapping[str, Any], columns: int) -> list[RenderableType]:
    rows = [
        {
            "hottest row in": Text(
                full_name(one) + (f", index {quoted(one['index'])}" if one["index"] else "")
            ),
            "waiting": Text(f"{one['waiting']:,.1f}"),
            "leader": Text(str(one["node"])),
            **({"key": Text(printable(one["key"]), overflow="fold")} if "key" in one else {}),
        }
        for one in report.get("postgres", {}).get("hot_rows", ())
    ]
    if not rows:
        return []
    table = fitted(rows, columns, less_needed=("key",), right=("waiting", "leader"))
    return [table] if "key" in rows[0] else [table, sentence("ouro status --keys names these rows")]


def format_rising_keys(report: Mapping[str, Any]) -> list[str]:
    """Name PostgreSQL's tables and indexes whose newest keys load one node, and the remedy for each."""
    lines = []
    for one in report.get("postgres", {}).get("rising_keys", ()):
        literal = f"{quoted(one['schema'])}.{quoted(one['name'])}".replace("'", "''")
        remedy = (
            f"To share them, connect to the database {quoted(one['database'])} and run"
            " CREATE EXTENSION IF NOT EXISTS ourodb; ALTER EXTENSION ourodb UPDATE;"
            f" SELECT ourodb.spread('{literal}'). That rewrites it, and locks the table meanwhile"
            if one["can_spread"]
            else "This kind of index can't be spread. To share them, partition its table by hash, or replace it"
            " with a non-unique B-tree and spread that"
        )
        lines.append(
            f"The keys of {full_name(one)} rise, so node {one['node']} gets all {one['requests_per_s']:,} requests a"
            f" second for the newest. {remedy}"
        )
    return lines


def format_old_indexes(report: Mapping[str, Any]) -> list[str]:
    """Name the indexes that older releases left unused or slow, by their kinds, and the statement that mends one."""
    old = report.get("postgres", {}).get("old_format") or {}
    groups: dict[tuple[str, str], list[Mapping[str, Any]]] = {}
    for one in old.get("indexes", ()):
        groups.setdefault((one["kind"], one["statement"]), []).append(one)
    lines = []
    for (kind, statement), indexes in sorted(groups.items()):
        listed, advice = _listed_with_remedy(indexes, statement)
        if kind == "range":
            lines += [
                f"GiST indexes on ranges in the old format, which some searches read whole: {listed}",
                _conversion(advice, statement),
            ]
            continue
        price = "writes to its table then cost more"
        if kind == "vector":
            kind, price = "Vector", "its searches are then approximate"
        elif not statement.endswith("CONCURRENTLY"):
            kind, price = "Constraints' GiST", "it locks the table meanwhile"
        lines += [
            f"{kind} indexes in the old format, which no query uses: {listed}",
            f"{advice} fills one; {price}",
        ]
    return lines


def format_unordered(report: Mapping[str, Any]) -> list[str]:
    """Name the B-trees that older releases stored without an order, and the statement that gives one its order."""
    old = report.get("postgres", {}).get("old_format") or {}
    groups: dict[str, list[Mapping[str, Any]]] = {}
    for one in old.get("unordered", ()):
        groups.setdefault(one["statement"], []).append(one)
    lines = []
    for statement, indexes in groups.items():
        listed, advice = _listed_with_remedy(indexes, statement)
        lines += [
            f"B-trees in the old format, which serve no ranges and no order: {listed}",
            _conversion(advice, statement),
        ]
    return lines


def format_old_objects(report: Mapping[str, Any]) -> list[str]:
    """Name the databases whose large objects are still in the catalog, and what starts their migration."""
    databases = (report.get("postgres", {}).get("old_format") or {}).get("large_objects")
    if not databases:
        return []
    listed = _first_few([quoted(one["database"]) for one in databases])
    return [
        f"Databases with large objects in the old format, which each server copies at its start: {listed}",
        "Connect to each; that migrates its objects while the application goes on",
    ]


def _first_few(names: Sequence[str]) -> str:
    more = len(names) - OLD_TABLES_SHOWN
    return ", ".join(names[:OLD_TABLES_SHOWN]) + (f", and {more} more (--json lists all)" if more > 0 else "")


def _conversion(advice: str, statement: str) -> str:
    if statement.endswith("CONCURRENTLY"):
        return f"{advice} converts one while the application goes on"
    return f"{advice} converts one, and locks its table meanwhile"


def _listed_with_remedy(relations: Sequence[Mapping[str, Any]], statement: str) -> tuple[str, str]:
    listed = _first_few([full_name(one) for one in relations])
    database, schema, name = (quoted(relations[0][part]) for part in ("database", "schema", "name"))
    return listed, f"In database {database}, `{statement} {schema}.{name}`"


def format_compiling(report: Mapping[str, Any]) -> list[str]:
    """Name the nodes that aren't compiled, and their commands."""
    members = report["members"]
    by_node = {one["node"]: one for one in report.get("uncompiled", ())}
    slow = [member["id"] for member in members if member.get("is_compiled") is False]
    if not slow:
        return []
    # A node that doesn't answer was most likely installed like the others.
    usual = by_node[min(by_node)]["how_to_compile"] if by_node else how_to_install(compiled=True)
    by_command: dict[str, list[int]] = {}
    for id in slow:
        by_command.setdefault(by_node[id]["how_to_compile"] if id in by_node else usual, []).append(id)
    lines = []
    for command, ids in by_command.items():
        who = "no node is" if len(ids) == len(members) > 1 else f"{nodes_are(ids)} not"
        lines.append(f"{who.capitalize()} compiled. For more speed, run {command}, and restart")
    if busy := {id: one["cpu_percent"] for id, one in by_node.items() if one["is_busy"]}:
        lines.append(
            f"{nodes_are(list(busy)).capitalize()} busy, with up to {max(busy.values())} % of a core, so compiling"
            " pays off. Run the command on each machine, and restart one node at a time, after `ouro ok-to-stop`"
        )
    return lines


def format_locations(report: Mapping[str, Any]) -> list[str]:
    """Describe the keyspaces that have ``leaders`` or ``spans``."""
    texts = []
    for one in report.get("locations", ()):
        parts = [f"prefers leaders in {', then '.join(one['leaders'])}"] if one["leaders"] else []
        if count := one["spans"]:
            parts.append(f"pins {count} {'span' if count == 1 else 'spans'} of keys")
        texts.append(f"Keyspace {one['keyspace']} {', and '.join(parts)}")
    if len(texts) > LOCATIONS_SHOWN:
        texts[LOCATIONS_SHOWN:] = [f"ouro ranges shows all {len(texts)} such keyspaces"]
    return texts


def format_feeds(report: Mapping[str, Any]) -> list[str]:
    """Describe the followers of changes at this node, those that lag most first."""
    feeds = sorted(report.get("feeds", ()), key=lambda feed: -feed["lag_s"])
    texts = []
    for feed in feeds[:FEEDS_SHOWN]:
        state = f"is {feed['lag_s']:,.0f} s behind"
        if feed["is_scanning"]:
            state = f"has got {feed['events']:,} rows of a scan"
        reason = f"; {feed['waits_for']}" if feed["waits_for"] else ""
        texts.append(f"The follower {feed['follower']} of {feed['keyspace']}.{feed['table']} {state}{reason}")
    if len(feeds) > FEEDS_SHOWN:
        texts.append(f"This node has {len(feeds) - FEEDS_SHOWN} more followers, which lag less")
    return texts


def format_transactions(report: Mapping[str, Any]) -> str:
    """Summarize running transactions and lock waits in one line; empty if there are none."""
    found = report.get("transactions")
    if not found or not (found["under_way"] or found["waited_for"]):
        return ""
    count = found["under_way"]
    text = f"{count} {'transaction' if count == 1 else 'transactions'} under way at this node"
    if found["waited_for"]:
        places = [
            f"{one['keyspace']} {one['partition']} ({one['waits']} times)" for one in found["waited_for"]
        ]
        text += f"; contended keys: {', '.join(places)}"
    return text


def format_move(move: Mapping[str, Any]) -> str:
    """Summarize a move's nodes and progress in one line."""
    what = {
        "join": "joining",
        "leave": "leaving",
        "remove": "being removed",
        "replace": "being replaced",
        "heal": "given up",
        "rebalance": "getting other tokens",
    }.get(move["kind"])
    copying = move["copying"].values()
    done, ranges = (sum(one[name] for one in copying) for name in ("ranges_done", "ranges"))
    rows, bytes_ = (sum(one[name] for one in copying) for name in ("rows", "bytes"))
    if move["keyspace"] is not None:
        who = f"keyspace {move['keyspace']} gets another replication"
    elif move["kind"] == "alter":
        who = "a keyspace that was dropped meanwhile gets no other replication"
    elif move["kind"] == "replace" and len(move["nodes"]) == 2:
        # Numbers only grow.
        who = f"node {max(move['nodes'])} takes the place of node {min(move['nodes'])}"
    elif replaced := move.get("replaced"):
        newcomers = [node for node in move["nodes"] if node not in replaced]
        who = f"{nodes_are(replaced)} {what} by {', '.join(map(str, newcomers))}"
    else:
        who = f"{nodes_are(move['nodes'])} {what}"
    waits = next((one["waits"] for one in copying if one["waits"] and not one["is_over"]), "")
    if move["stage"] != "copying":
        return f"{who}: all is copied, reads go to the new replicas"
    line = f"{who}: {done} of {ranges} ranges, {rows:,} rows, {size(bytes_)} copied"
    left = move.get("led_ranges_left", 0)
    if left:
        line += f"; {left} {'range' if left == 1 else 'ranges'} with leaders to go"
    return f"{line}; waits: {waits}" if waits else line


def _tables(report: Mapping[str, Any], columns: int, names: Mapping[str, str]) -> list[RenderableType]:
    """The members, those that are down first."""
    members = sorted(report["members"], key=lambda member: member["state"] == "UP")
    rows = [_row(member) for member in members]
    if any(member["address"] in names for member in members):
        for row, member in zip(rows, members, strict=True):
            row["folder"] = Text(names.get(member["address"], ""))
    shared = []
    if room_for(rows, list(rows[0])) > columns:
        for name, form in SHARED.items():
            value, *others = {row[name].plain for row in rows}
            if not others and value != "?":
                shared.append(form.format(value))
                for row in rows:
                    del row[name]
    tables = [fitted(rows, columns, less_needed=LESS_NEEDED, right=RIGHT)]
    whose = "The node" if len(rows) == 1 else "All"
    return [*tables, Text(""), sentence(f"{whose}: {', '.join(shared)}")] if shared else tables


def _row(member: Mapping[str, Any]) -> dict[str, Text]:
    is_up = member["state"] == "UP"
    hints = member["hints_waiting"]
    return {
        "id": Text(str(member["id"])),
        "state": Text(
            f"{member['state']} {MOVEMENTS[member['movement']]}"
            if member.get("movement")
            else member["state"],
            style="green" if is_up else "bold red",
        ),
        "address": Text(member["cql"].removesuffix(":0")),
        "data centre": Text(member["dc"]),
        "rack": Text(member["rack"]),
        "host": Text(member["host"]),
        "tokens": Text(str(member["tokens"])),
        "owns": Text(f"{member['owns']:.1%}"),
        "load": Text(size(member["load_bytes"])),
        "disk free": Text(size(member.get("disk_free_bytes"))),
        "memory": Text(size(member.get("memory_bytes"))),
        "version": Text(known(member.get("version"))),
        "epoch": Text(known(member["epoch"])),
        "clock": Text(_skew(member)),
        "hints": Text(f"{hints:,}", style="yellow" if hints else ""),
        "compared": Text(ago(member.get("compared_s"), time.time())),
        "metadata": Text("leader" if member["is_leader"] else "voter" if member["is_voter"] else ""),
    }


def _skew(member: Mapping[str, Any]) -> str:
    if member["is_this_node"]:
        return ""
    skew_ms = member["skew_ms"]
    if skew_ms is None:
        return "?"
    return f"{skew_ms / 1000:+.1f} s" if abs(skew_ms) >= 1000 else f"{round(skew_ms):+} ms"
