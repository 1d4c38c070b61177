"""``ouro storage``: shows or sets the history of PostgreSQL's data, and the number of its copies."""

import re
import sys
import time
from collections.abc import Mapping
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.backup.amounts import seconds
from ourodb.cli.console import console
from ourodb.cli.output import refuse, say_result
from ourodb.client.admin import POLL_SECONDS, AdminClient

STALLED_SECONDS_MAX: Final = 30.0
"""For how long the command waits while a node is down and no replica moves."""
_CENTER: Final = re.compile(r"\s*(.+?)\s*[=:]\s*(\d{1,9})\s*")


def storage(
    history: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Keep old row versions and dropped tables for this long, such as 6h.",
            show_default="no change",
        ),
    ] = None,
    copies: Annotated[
        str | None,
        typer.Option(
            metavar="N | DC=N,...",
            help="Keep this many copies, in all or in each data centre.",
            show_default="no change",
        ),
    ] = None,
    wait: Wait = True,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show or set the history of PostgreSQL's data, and the number of its copies."""
    asked: dict[str, Any] = {}
    if history is not None:
        asked["history_s"] = seconds(history, "--history")
    if copies is not None:
        asked["copies"] = _copies(copies)
    client = client_of(admin, data)
    report = client.change("/storage", asked or None)
    if copies is not None and wait and (report := _await_copies(client))["pending"]:
        return refuse(
            f"ouro storage: the copies are set, but {_pending(report)}. Start or remove what is down", 1
        )
    say_result(report, *_lines(report), as_json=as_json)
    return 0


def _copies(text: str) -> int | dict[str, int]:
    if re.fullmatch(r"\s*\d{1,9}\s*", text):
        return int(text)
    found = [_CENTER.fullmatch(part) for part in text.split(",")]
    centers = {one[1]: int(one[2]) for one in found if one}
    if len(centers) < len(found):
        raise typer.BadParameter(
            f"'{text}' is neither a number, nor one for each data centre, such as eu=3,us=2",
            param_hint="--copies",
        )
    return centers


def _await_copies(client: AdminClient) -> Any:
    """Return the report once all ranges have their copies, or once a node that is down holds them up."""
    moved_s = time.monotonic()
    with console(sys.stderr).status("Replicas move") as progress:
        while (report := client.poll("/storage"))["pending"]:
            if report["moving"] or not report["down"]:
                moved_s = time.monotonic()
            elif time.monotonic() - moved_s > STALLED_SECONDS_MAX:
                break
            progress.update(Text(_pending(report)))
            time.sleep(POLL_SECONDS)
    return report


def _pending(report: Mapping[str, Any]) -> str:
    text = f"{report['pending']} of {report['ranges']} ranges are still to get them"
    return "; ".join([text, *(f"node {node} is down" for node in report["down"])])


def _lines(report: Mapping[str, Any]) -> list[str]:
    from ourodb.server.admin.backups import duration_text

    history = duration_text(report["history_s"])
    if report["kept_history_s"] > report["history_s"]:
        history += f", but the schedule of backups keeps {duration_text(report['kept_history_s'])}"
    count = report["copies"]
    copies = ", ".join(f"{its} in {center}" for center, its in report["data_centers"].items()) or str(count)
    if report["pending"]:
        copies += f"; {_pending(report)}"
    lines = [f"history: {history}", f"copies: {copies}"]
    if report["machines"] < count:
        lines.append(f"! {count} copies need {count} machines, and the cluster has {report['machines']}")
    elif count < 3:
        loss = "loses its data" if count == 1 else "stops its ranges, which need a majority of their copies"
        lines.append(f"! a machine that is lost {loss}; three copies survive that")
    return lines
