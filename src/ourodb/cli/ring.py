"""``ouro ring``: shows which nodes hold which tokens, or where one key is and why.

The ring is drawn as a band for each node, from the least token to the greatest: full where the node is the primary
replica, half where it is a secondary, and striped where it acts for a primary that is down.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final

import typer
from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.console import console, fitted, news, plain_table, room_for, sentence, up_or_down
from ourodb.cli.output import nodes_are, say_json, width
from ourodb.client.admin import AdminError

TOKENS: Final = 1 << 64
TOKEN_MIN: Final = -(1 << 63)

PRIMARY, ACTING, SECONDARY, NOTHING = "█", "▓", "░", " "
COLOURS: Final = ("cyan", "magenta", "yellow", "green", "blue", "red")
BAND_CELLS_MIN: Final = 16
BAND_CELLS_MAX: Final = 64
REPLICA: Final = ("replica", "node", "address", "data centre", "rack", "host")


def ring(
    keyspace: Annotated[str | None, typer.Argument(help="Show this keyspace's replicas.")] = None,
    table: Annotated[str | None, typer.Argument(help="Table of the key.")] = None,
    key: Annotated[
        list[str] | None, typer.Argument(help="Locate this key: one value for each partition key column.")
    ] = None,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show which nodes hold which token ranges, or one key."""
    client = client_of(admin, data)
    if table is not None and not key:
        raise AdminError(f"which key of {keyspace}.{table}? One value for each column of its partition key")
    report = client.ask("/ring", {"keyspace": keyspace, "table": table, "key": key})
    if as_json:
        say_json(report)
        return 0
    output = console()
    if bad := _bad_news(report):
        output.print(Group(news(bad), Text("")))
    if table is None:
        output.print(Group(ranges(report, width()), Text(""), drawn(report, width())))
    else:
        output.print(explained(report, f"{keyspace}.{table}", key or ()))
    return 0


def _bad_news(report: Mapping[str, Any]) -> str:
    """Say which rows are unavailable and which nodes are down; empty if all are up."""
    down = [id for id, node in report["nodes"].items() if not node["up"]]
    if not down:
        return ""
    lost = ""
    if "key" in report:
        lost = "no replica of this key is up: " if report["key"]["acting_primary"] is None else ""
    elif report["keyspace"] is not None:
        share = sum(one["share"] for one in report["ranges"] if one["acting_primary"] is None)
        lost = f"no replica of {share:.1%} of the rows is up: " if share else ""
    return f"{lost}{nodes_are(down)} down; ouro status says what to do"


def drawn(report: Mapping[str, Any], columns: int) -> RenderableType:
    """The bands of a ring.

    Args:
        columns: of the terminal.
    """
    names = {id: id if node["up"] else f"{id} DOWN" for id, node in report["nodes"].items()}
    beside = max(map(len, (*names.values(), "node"))) + max(
        len(node["cql"]) for node in report["nodes"].values()
    )
    cells = min(
        max(columns - beside - len("primary") - len("copies") - 2 * 5, BAND_CELLS_MIN), BAND_CELLS_MAX
    )
    owners = _owners(report, cells)
    table = plain_table("node", "address", "tokens", "primary", "copies", right=("primary", "copies"))
    shares = _shares(report)
    for number, (id, node) in enumerate(report["nodes"].items()):
        colour = COLOURS[number % len(COLOURS)]
        band = Text("".join(_cell(int(id), one) for one in owners), style=colour)
        primary, copies = shares[int(id)]
        name = Text(names[id], style=colour if node["up"] else "bold red")
        table.add_row(name, node["cql"], band, f"{primary:.1%}", f"{copies:.1%}")
    legend = f"{PRIMARY} primary   {SECONDARY} secondary   {ACTING} acts for a primary that is down"
    return Group(_head(report), Text(""), table, Text(legend, style="dim"))


def ranges(report: Mapping[str, Any], columns: int = 80) -> Table:
    """Render every token range with its replicas."""
    rows = [
        {
            "tokens after": Text(one["start"]),
            "up to": Text(one["end"]),
            "share": Text(f"{one['share']:.2%}"),
            "primary": _shown(report, one["primary"]),
            "acting": _acting(one),
            "secondaries": Text(", ").join(_shown(report, id) for id in one["secondaries"]),
        }
        for one in report["ranges"]
    ]
    names = [name for name in rows[0] if any(row[name] for row in rows)]
    if room_for(rows, names) > columns:
        # A range begins where the one above it ends.
        names.remove("tokens after")
    table = plain_table(*names, right=("tokens after", "up to", "share"))
    for row in rows:
        table.add_row(*(row[name] for name in names))
    return table


def explained(report: Mapping[str, Any], table: str, key: Sequence[str]) -> RenderableType:
    """Where one key is, and why."""
    one = report["key"]
    columns = one["columns"]
    values = ", ".join(f"{name} = {text}" for name, text in zip(columns, key, strict=True))
    facts = plain_table("", "")
    facts.show_header = False
    facts.add_row(Text("key", style="dim"), f"{values}   of {table}")
    facts.add_row(Text("as bytes", style="dim"), f"0x{one['partition_key']}")
    facts.add_row(Text("Murmur3 hash", style="dim"), f"token {one['token']}")
    facts.add_row(
        Text("token range", style="dim"),
        f"after {one['start']},\nup to {one['end']}, which is a token of node {one['primary']}",
    )
    facts.add_row(Text("replication", style="dim"), _replication(report))
    rows = []
    for number, id in enumerate([one["primary"], *one["secondaries"]]):
        node = report["nodes"][str(id)]
        role = "primary" if not number else f"secondary {number}"
        if id == one["acting_primary"] and number:
            role += ", acting"
        cells = (role, str(id), node["cql"], node["dc"], node["rack"], node["host"])
        rows.append({**dict(zip(REPLICA, map(Text, cells), strict=True)), "state": up_or_down(node["up"])})
    nodes = fitted(rows, width(), less_needed=("host", "rack", "data centre"), right=())
    return Group(facts, Text(""), nodes)


def _head(report: Mapping[str, Any]) -> Text:
    nodes = report["nodes"]
    up = sum(node["up"] for node in nodes.values())
    name = report["keyspace"]
    what = "each token's primary replica" if name is None else f"keyspace {name}, {_replication(report)}"
    count = "1 node" if len(nodes) == 1 else f"{len(nodes)} nodes"
    return sentence(f"{count}, {up} up, {len(report['ranges'])} ranges: {what}")


def _replication(report: Mapping[str, Any]) -> str:
    options = dict(report["replication"])
    strategy = options.pop("class").rpartition(".")[2]
    return f"{strategy}, " + ", ".join(
        f"{count} copies" if name == "replication_factor" else f"{count} in {name}"
        for name, count in options.items()
    )


def _owners(report: Mapping[str, Any], cells: int) -> list[Mapping[str, Any]]:
    """The range in the middle of each of so many equal parts of the ring."""
    found = sorted(report["ranges"], key=lambda one: int(one["end"]))
    ends = [int(one["end"]) for one in found]
    middles = (TOKEN_MIN + TOKENS * (2 * cell + 1) // (2 * cells) for cell in range(cells))
    return [found[bisect_left(ends, middle) % len(found)] for middle in middles]


def _shares(report: Mapping[str, Any]) -> dict[int, tuple[float, float]]:
    """Return each node's share of the ring as primary, and as any replica."""
    shares = {int(id): (0.0, 0.0) for id in report["nodes"]}
    for one in report["ranges"]:
        for id in (one["primary"], *one["secondaries"]):
            if id in shares:
                primary, copies = shares[id]
                shares[id] = (primary + one["share"] * (id == one["primary"]), copies + one["share"])
    return shares


def _cell(id: int, one: Mapping[str, Any]) -> str:
    if id == one["primary"]:
        return PRIMARY
    if id == one["acting_primary"]:
        return ACTING
    return SECONDARY if id in one["secondaries"] else NOTHING


def _shown(report: Mapping[str, Any], id: int) -> Text:
    node = report["nodes"].get(str(id))
    if node is None:
        return Text("nobody", style="bold red")
    return Text(str(id)) if node["up"] else Text(f"{id} DOWN", style="bold red")


def _acting(one: Mapping[str, Any]) -> Text:
    acting = one["acting_primary"]
    if acting is None:
        return Text("nobody", style="bold red")
    return Text("" if acting == one["primary"] else str(acting), style="yellow")
