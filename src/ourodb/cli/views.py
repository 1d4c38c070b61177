"""``ouro views verify``: checks views and indexes against their tables' rows, and repairs them."""

import sys
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from ourodb.cli.admin import candidates
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.output import say, say_json
from ourodb.client.admin import AdminError, call_all

VERIFY_SECONDS_MAX = 24 * 3600


def verify(
    name: Annotated[
        str | None,
        typer.Argument(metavar="[KEYSPACE[.TABLE]]", help="Only this keyspace or table.", show_default="all"),
    ] = None,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Compare views and indexes with their tables' rows, and repair any difference."""
    addresses = list(dict.fromkeys(candidates(admin, data)))
    keyspace, _, table = (name or "").partition(".")
    body = {"keyspace": keyspace or None, "table": table or None}
    answers = call_all(addresses, "/views/verify", body, timeout_s=VERIFY_SECONDS_MAX)
    found = {address: one["tables"] for address, one in answers.items() if isinstance(one, dict)}
    if as_json:
        say_json({"nodes": found})
    for address, answer in answers.items():
        if isinstance(answer, AdminError):
            sys.stderr.write(f"ouro: {address}: {answer}\n")
        elif not as_json:
            for line in _told(answer["tables"]):
                say(f"{address}: {line}")
    return 0 if len(found) == len(addresses) else 2


def _told(tables: Sequence[dict[str, Any]]) -> list[str]:
    return [
        f"{one['table']}: {one['rows']:,} rows and {one['entries']:,} entries compared"
        + (f"; {one['missing']:,} entries were missing, and are there now" if one["missing"] else "")
        + (f"; {one['stale']:,} entries of rows that are gone are deleted" if one["stale"] else "")
        for one in tables
    ] or ["no table has views or indexes"]
