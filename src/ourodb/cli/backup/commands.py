"""The command line of ``ouro backup TARGET``, and of its commands ``list``, ``verify``, ``prune`` and ``keygen``.

Each imports what it needs when it runs, so that no other command starts more slowly.
"""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer.core import TyperGroup

from ourodb.cli.admin import candidates
from ourodb.cli.arguments import Admins, AsJson, Data, IdentityFiles, options_of
from ourodb.cli.backup.amounts import bytes_a_second, seconds
from ourodb.cli.backup.signals import interruptible
from ourodb.cli.output import refuse, say, say_result
from ourodb.client.admin import AdminError
from ourodb.errors import OuroError

if TYPE_CHECKING:
    from ourodb.backup.targets.target import Target

TARGETS: Final = "ourodb.targets"
"""The key of the words that aren't options in the context's ``meta``."""
DAMAGE_FOUND: Final = 1
INTERRUPTED: Final = 130

Place = Annotated[
    str, typer.Argument(metavar="TARGET", help="A directory, or a URL such as s3://BUCKET/PREFIX.")
]
Keep = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Delete backups older than this, such as 7d. Keeps the three newest, and the last one of"
        " each dropped table.",
        show_default="keep all",
    ),
]


class TargetOrCommand(TyperGroup):
    """A group that takes a TARGET where its first word is none of its commands."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args and args[0] in self.commands:
            return super().parse_args(ctx, args)
        takes_value, rest = options_of(self), list(args)
        options: list[str] = []
        words = ctx.meta[TARGETS] = []
        while rest:
            word = rest.pop(0)
            if word == "--":
                words += rest
                break
            if not word.startswith("-"):
                words.append(word)
            else:
                options += [word, rest.pop(0)] if takes_value.get(word) and rest else [word]
        if words and words[0] in self.commands and "--" not in args:
            # The command says which option it doesn't take.
            return super().parse_args(ctx, [*words, *options])
        return super().parse_args(ctx, options)


commands = typer.Typer(cls=TargetOrCommand, subcommand_metavar="[COMMAND] TARGET")


@commands.callback(invoke_without_command=True)
def backup(
    context: typer.Context,
    every: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="Schedule backups at this interval, such as 1h; off ends the schedule."
        ),
    ] = None,
    keep: Keep = None,
    continuous: Annotated[
        bool,
        typer.Option(
            "--continuous",
            help="With --every, also write PostgreSQL's commits to TARGET twice a second, for restores to replay.",
        ),
    ] = False,
    unless_scheduled: Annotated[
        bool,
        typer.Option(
            "--unless-scheduled", help="With --every, change nothing if the cluster already has a schedule."
        ),
    ] = False,
    without: Annotated[
        list[str] | None, typer.Option(metavar="KEYSPACE", help="Leave this keyspace out. May be repeated.")
    ] = None,
    rate: Annotated[
        str | None, typer.Option(metavar="BYTES", help="Upload limit per second and node, such as 50MB.")
    ] = None,
    encrypt_to: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY", help="Encrypt to this public key, or to those in this file. May be repeated."
        ),
    ] = None,
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over",
            help="Take over TARGET from the cluster that this one was restored from, and lock that one out.",
        ),
    ] = False,
    admin: Admins = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Take an incremental backup of the whole cluster into TARGET.

    TARGET is a directory on this machine, or a URL that all nodes can reach: s3://BUCKET/PREFIX or file:///PATH.

    If the directory has the name of a subcommand, write it as a path, such as ./list.
    """
    from ourodb.backup.clients import connect
    from ourodb.backup.runner.probes import set_schedule
    from ourodb.backup.runner.runner import Runner
    from ourodb.backup.targets.target import Target
    from ourodb.cli.backup import keys, reports

    if context.invoked_subcommand is not None:
        return 0
    words = context.meta[TARGETS]
    every_s = None if every is None else seconds(every, "--every")
    keep_s, rate_bytes = seconds(keep or "0", "--keep"), bytes_a_second(rate)
    left_out = [name.strip() for said in without or () for name in said.split(",") if name.strip()]
    if len(words) > 1:
        raise typer.BadParameter(
            f"'{words[0]}' is none of list, verify, prune and keygen, and a backup has one TARGET"
        )
    if not words and every_s != 0:
        raise typer.BadParameter(
            "name a folder, or an address such as s3://BUCKET/PREFIX", param_hint="TARGET"
        )
    if continuous and not every_s:
        raise typer.BadParameter(
            "the log continues scheduled backups; add an interval, such as --every 1h",
            param_hint="--continuous",
        )
    if unless_scheduled and not every_s:
        raise typer.BadParameter("add an interval, such as --every 1h", param_hint="--unless-scheduled")
    with _reporting("ouro backup"):
        recipients = keys.recipients_of(encrypt_to)
        addresses = _addresses(admin, data)
        if every_s == 0:
            former = connect(addresses).call("/backup/schedule", {"every_s": 0})["former"]
            reports.print_unscheduled(former, as_json=as_json)
            return 0
        began_s, target, client = time.monotonic(), Target(words[0]), connect(addresses)
        if unless_scheduled and (present := client.call("/status")["backups"]["schedule"]):
            reports.print_kept_schedule(present, as_json=as_json)
            return 0
        if every_s:
            options = {"every_s": every_s, "keep_s": keep_s, "without": left_out, "rate": rate_bytes}
            options |= {"recipients": recipients} if recipients else {}
            options |= {"is_continuous": True} if continuous else {}
            reports.print_schedule(set_schedule(client, target, options, take_over), as_json=as_json)
            return 0
        with reports.showing_progress() as show:
            runner = Runner(client, target, keep_s, left_out, rate_bytes, show, recipients=recipients)
            if take_over:
                runner.claim(takes_over=True)
            outcome = runner.take()
        reports.print_outcome(target, outcome, time.monotonic() - began_s, as_json=as_json)
    return 0


@commands.command("list")
def list_backups(target: Place, identity: IdentityFiles = None, as_json: AsJson = False) -> int:
    """List the backups in TARGET and the times that they can restore. Needs no cluster."""
    from ourodb.cli.backup.reports import print_list

    with _reporting("ouro backup list"):
        print_list(_existing(target, identity), as_json=as_json)
    return 0


@commands.command()
def verify(
    target: Place,
    rate: Annotated[
        str | None, typer.Option(metavar="BYTES", help="Read limit per second, such as 50MB.")
    ] = None,
    identity: IdentityFiles = None,
    as_json: AsJson = False,
) -> int:
    """Check all backups and the change log in TARGET, and exit with 1 at damage or a gap. Needs no cluster.

    With --identity, the exit code is 2 if the keys can't decrypt the newest backup.
    """
    from ourodb.backup.runner.upload_job import Progress
    from ourodb.backup.targets import verification
    from ourodb.backup.targets.target import KeyNeeded, in_order
    from ourodb.backup.targets.transfers import Meter
    from ourodb.cli.backup.log_reports import verify_log
    from ourodb.cli.backup.reports import print_verified, showing_progress

    meter = Meter(bytes_a_second(rate))
    with _reporting("ouro backup verify"):
        place = _existing(target, identity)
        with showing_progress() as show:

            def watch() -> None:
                show(Progress(meter.stage, meter.done, meter.total))

            verified = verification.verify(place, meter, watch)
            log = verify_log(place, verified, meter, watch)
    if not verified.whole and not verified.damaged:
        return refuse(f"ouro backup verify: {place.address} has no backups")
    print_verified(place, verified, log, as_json=as_json)
    if verified.damage or (log is not None and not log.is_sound):
        return DAMAGE_FOUND
    newest = in_order(verified.whole)[-1]
    if identity and newest in verified.not_decrypted:
        # Older backups may have a former key, but a restore takes the newest.
        with _reporting("ouro backup verify"):
            raise KeyNeeded(place, place.read(newest))
    return 0


@commands.command()
def prune(
    target: Place,
    keep: Keep = None,
    now: Annotated[
        bool, typer.Option("--now", help="Delete the files immediately, even if a restore is reading them.")
    ] = False,
    last_copies: Annotated[
        bool,
        typer.Option("--last-copies", help="Also delete old backups that hold the last copy of a table."),
    ] = False,
    identity: IdentityFiles = None,
    admin: Admins = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Delete old backups from TARGET. Their files are deleted a day later.

    Taking a backup also prunes. A backup is kept while the cluster is restoring it.
    """
    from ourodb.backup.clients import connect
    from ourodb.backup.runner.runner import being_restored, cluster_clock, now_us
    from ourodb.backup.targets import retention
    from ourodb.cli.backup.reports import print_pruned

    keep_s = seconds(keep or "0", "--keep")
    if last_copies and not keep_s:
        raise typer.BadParameter("say with --keep which backups are old", param_hint="--last-copies")
    spared, warnings = set[str](), []
    clock_us: Callable[[], int] = now_us
    with _reporting("ouro backup prune"):
        place = _existing(target, identity)
        try:
            if keep_s:
                client = connect(_addresses(admin, data))
                spared, clock_us = being_restored(client), cluster_clock(client)
        except AdminError:
            if admin or data:
                raise
            warnings.append(
                "no cluster said whether it restores one of these; name a node with --admin to ask it"
            )
        pruned = (retention.prune_at_once if now else retention.prune)(
            place, keep_s, clock_us, spared, keeps_last=not last_copies
        )
    print_pruned(pruned, warnings if pruned.removed else [], as_json=as_json)
    return 0


@commands.command()
def keygen(
    file: Annotated[str, typer.Argument(metavar="FILE", help="A new file for the private key.")],
    as_json: AsJson = False,
) -> int:
    """Create a key pair for encrypted backups. Writes the private key to FILE, and prints the public key."""
    from ourodb.cli.backup.keys import generate

    with _reporting("ouro backup keygen"):
        public = generate(file)
    say_result({"public_key": public, "file": file}, public, as_json=as_json)
    if not as_json:
        say(f"Keep {file} safe, and away from the nodes: without it nobody can restore.", sys.stderr)
    return 0


def _addresses(admins: list[str] | None, data: str | None) -> list[str]:
    if not admins:
        return list(candidates(None, data))
    return [address for admin in admins for address in candidates(admin, data)]


def _existing(address: str, identity_files: list[str] | None) -> Target:
    """Raises OuroError if the folder is missing, or the keys open none of the backups."""
    from ourodb.backup.targets.target import KeyNeeded, Target, TargetError
    from ourodb.cli.backup.keys import identities_of

    target = Target(address, identities_of(identity_files))
    if target.folder is not None and not target.folders(""):
        raise TargetError(f"there is no folder {target.folder}, or it is empty")
    backups = target.each_backup(reversed(target.names()) if identity_files else ())
    newest = next(backups, None)
    if newest is not None and newest.is_outline and all(one.is_outline for one in backups):
        raise KeyNeeded(target, newest)
    return target


@contextmanager
def _reporting(command: str) -> Iterator[None]:
    """Report a failure in one line."""
    try:
        with interruptible():
            yield
    except (OuroError, AdminError) as error:
        raise typer.Exit(refuse(f"{command}: {error}")) from None
    except KeyboardInterrupt:
        advice = "; the same command goes on where this one was" if command == "ouro backup" else ""
        raise typer.Exit(refuse(f"{command}: interrupted{advice}", INTERRUPTED)) from None
