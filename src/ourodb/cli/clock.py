"""``ouro clock``: shows the cluster's time, and makes it follow a step of the clocks."""

from typing import Annotated

import typer

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.output import say_result


def clock(
    accept: Annotated[
        bool,
        typer.Option(
            "--accept", help="The clocks are right: follow their step now. Rows expire by the new time."
        ),
    ] = False,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show the cluster's time, or make it follow a step of the clocks."""
    report = client_of(admin, data).change("/clock", {"accept": True} if accept else None)
    say_result(report, report["text"], as_json=as_json)
    return 0
