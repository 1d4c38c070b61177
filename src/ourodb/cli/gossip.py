"""``ouro gossip``: what one node has heard of the others, and how sure it is that they live."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.console import fitted, print_report, sentence, size, up_or_down

SINCE = "process since (UTC)"


def gossip(admin: Admin = None, data: Data = None, as_json: AsJson = False) -> int:
    """Show a node's gossip state: what it knows of the other nodes."""
    return print_report(client_of(admin, data).ask("/gossip"), rendered, as_json=as_json)


def rendered(report: Mapping[str, Any], columns: int = 80) -> RenderableType:
    """Render the response of /gossip."""
    rows = [
        {
            "id": Text(str(node["id"])),
            "address": Text(node["address"]),
            "state": up_or_down(node["up"]),
            SINCE: Text(_since(node["generation"])),
            "heartbeat": Text(f"{node['heartbeat']:,}"),
            "phi": Text(f"{node['phi']:.2f}"),
            "epoch": Text(str(node["epoch"])),
        }
        for node in sorted(report["nodes"], key=lambda node: node["up"])
    ]
    table = fitted(rows, columns, less_needed=(SINCE, "epoch"), right=("id", "heartbeat", "phi", "epoch"))
    sent = size(report["bytes_sent"])
    received = f"{report['messages_received']:,} received"
    lines = [f"{report['rounds']:,} rounds, {report['messages_sent']:,} messages sent ({sent}), {received}"]
    lines += [f"refused {count:,} times: {reason}" for reason, count in report["refusals"].items()]
    return Group(table, Text(""), *(sentence(line, "dim") for line in lines))


def _since(generation: int) -> str:
    return f"{datetime.fromtimestamp(generation, UTC):%Y-%m-%d %H:%M:%S}" if generation else "never heard of"
