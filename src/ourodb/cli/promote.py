"""``ouro promote``: makes a standby cluster a primary, and says what it lacks."""

import sys
import time
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import typer
from rich.text import Text

from ourodb.base import limits
from ourodb.base.timeline import moment_text
from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data
from ourodb.cli.console import console
from ourodb.cli.output import refuse, say, say_result
from ourodb.cli.servers import await_servers, causes
from ourodb.client.admin import POLL_SECONDS, AdminClient


def promote(
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over",
            help="Fence the primary, and continue its backups and its change log. Without this, the primary and its"
            " target are left alone.",
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option("--force", help="Promote with what has been replayed, even if the rest can't be."),
    ] = False,
    timeout: Annotated[
        int,
        typer.Option(
            min=0,
            max=86_400,
            metavar="SECONDS",
            help="With --take-over: take the primary for lost after it has been silent for so long.",
        ),
    ] = limits.PROMOTION_TIMEOUT_SECONDS,
    cancel: Annotated[bool, typer.Option("--cancel", help="End the promotion that is under way.")] = False,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Make a standby cluster a primary that takes writes."""
    if cancel and (take_over or force):
        return refuse("ouro promote: --cancel goes without --take-over and --force")
    client = client_of(admin, data)
    begun = client.change(
        "/promote", {"take_over": take_over, "force": force, "timeout_s": timeout, "cancel": cancel}
    )
    if cancel:
        claimed = " If it had claimed the target, the primary is fenced all the same." * begun["takes_over"]
        say_result({"cancelled": True}, f"The promotion is cancelled.{claimed}", as_json=as_json)
        return 0
    try:
        outcome = _watch(client, begun["began_us"])
    except KeyboardInterrupt:
        return refuse(
            "ouro promote: the promotion goes on. Repeat this command to watch it, or use --cancel", 130
        )
    if outcome is None:
        return refuse("ouro promote: a restore or another promotion has taken the place of this one", 1)
    if outcome["error"]:
        return refuse(f"ouro promote: this cluster is still a standby: {outcome['error']}", 1)
    servers = await_servers(client)
    report = _report(outcome, is_repeated=begun.get("is_repeated", False))
    if servers["missing"]:
        report["warnings"].append(causes(servers))
    for warning in () if as_json else report["warnings"]:
        say(f"Warning: {warning}", sys.stderr)
    say_result(report, *_lines(report), as_json=as_json)
    return (
        0 if servers["serving"] else refuse("ouro promote: no server takes logins yet; see ouro servers", 1)
    )


def _watch(client: AdminClient, began_us: int) -> Mapping[str, Any] | None:
    """Return the outcome of a promotion; None if it has none."""
    said = ""
    with console(sys.stderr).status("The promotion begins") as progress:
        while True:
            report = client.poll("/promote")
            if (last := report["last"]) is not None and last["began_us"] == began_us:
                return dict(last)
            if report["promotion"] is None or report["promotion"]["began_us"] != began_us:
                return None
            waiting = "starting" if report["node"] else "waiting for a PostgreSQL server; see ouro servers"
            stage = (report["stage"] or waiting)[:1].upper() + (report["stage"] or waiting)[1:]
            reached = f", at {moment_text(report['time_us'])}" if report["time_us"] else ""
            progress.update(Text(f"{stage}{reached}"))
            if stage != said and not sys.stderr.isatty():
                say(said := stage, sys.stderr)
            time.sleep(POLL_SECONDS)


def _report(outcome: Mapping[str, Any], *, is_repeated: bool) -> dict[str, Any]:
    return {
        "target": outcome["target"],
        "promoted_at": moment_text(outcome["ended_us"]),
        "is_repeated": is_repeated,
        "was_fenced": outcome["was_fenced"],
        "took_over": bool(outcome["timeline"]),
        "timeline": outcome["timeline"] or None,
        "replayed_to": moment_text(outcome["time_us"]),
        "replayed_to_us": outcome["time_us"],
        "is_complete": outcome["is_complete"],
        "warnings": list(outcome["warnings"]),
    }


def _lines(report: Mapping[str, Any]) -> Iterator[str]:
    target, reached = report["target"], report["replayed_to"]
    yield (
        f"This cluster was promoted at {report['promoted_at']}."
        if report["is_repeated"]
        else "This cluster is promoted."
    )
    if report["was_fenced"]:
        yield f"It was fenced at {reached}, and has none of the commits that another cluster has taken since."
        if report["took_over"]:
            yield "If that cluster is alive, it takes writes until it sees the claim in the target, and they are lost."
    elif report["is_complete"]:
        yield "Nothing was lost: the former primary has fenced itself, and this cluster has all its commits."
    elif report["took_over"]:
        yield f"It has the former primary's commits up to {reached}. Any later ones are lost."
        yield (
            "That cluster hasn't confirmed its fence. If it is alive or comes back, it takes writes until it sees"
            " the claim in the target, so keep clients away from it."
        )
    else:
        yield f"It has the primary's commits up to {reached}, and gets no later ones."
    if report["took_over"]:
        yield f"It continues the backups and the change log in {target}, on timeline {report['timeline']}."
    else:
        yield f"Nothing was written to {target}. The primary isn't fenced, so both clusters may take writes."
