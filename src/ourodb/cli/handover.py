"""``ouro handover``: restarts a node's PostgreSQL server."""

from typing import Annotated

import typer

from ourodb.cli.admin import client_of, names, number_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.output import refuse, say_result
from ourodb.cli.servers import await_handover


def handover(
    node: Annotated[
        str | None,
        typer.Argument(help="Number, address or name.", show_default=False),
    ] = None,
    wait: Wait = True,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Restart a node's PostgreSQL server.

    Commits in progress complete first. Clients of that server have to reconnect.
    """
    client = client_of(admin, data)
    asked = {} if node is None else {"node": number_of(client, node, names(admin, data))}
    answer = client.change("/handover", asked)
    if wait and (failure := await_handover(client, answer)):
        return refuse(f"ouro handover: {failure}", 1)
    text = f"PostgreSQL {'serves' if wait else 'will start'} on node {answer['node']}"
    say_result(answer, text, as_json=as_json)
    return 0
