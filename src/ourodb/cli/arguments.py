"""Accepts command lines as people type them: options on either side of the command, and words from other tools.

The parser needs the options of ``ouro`` before the command and the command's own after it, so this module reorders the
words first. An option that both have (``--password`` of ``ouro user add``) belongs to the one that it follows.

The options that many commands share are declared here, too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, Final, NoReturn

import typer
from typer.core import TyperGroup

from ourodb.base.addresses import with_port
from ourodb.cli.nodetool import INSTEAD
from ourodb.cli.output import refuse
from ourodb.client.admin import AdminError
from ourodb.client.local import layout
from ourodb.config import expanded

ADMIN_PORT: Final = 7070

SERVE: Final = ("serve",)
"""It has a parser of its own, in which the options for TLS mean the node's files."""

WORDS: Final = {"help": "--help", "-h": "--help", "version": "--version"}
"""First words that stand for an option."""

CQLSH: Final = {"-u": "--user", "--username": "--user", "-p": "--password", "-U": "--user"}
"""Options of cqlsh and psql that ``ouro shell`` takes, too."""

GROUPS: Final = {
    "Start and stop": "demo up down init serve logs start stop ok-to-stop install-postgres",
    "Work with data": "shell psql import export follow bench",
    "Inspect a cluster": "status tables ring ranges operations gossip metadata",
    "Change a cluster": (
        "decommission remove cancel rebalance heal upgrade clock servers handover lead move split merge"
    ),
    "Keep data safe": "storage backup snapshot snapshots restore promote repair views user certificates",
}
"""The commands, as the help lists them."""
_GROUP_OF: Final = {name: group for group, names in GROUPS.items() for name in names.split()}


class Commands(TyperGroup):
    """All commands of ``ouro``. Contexts are click's, which typer brings along or not, by its version."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args and args[0] in WORDS:
            args = [WORDS[args[0]], *args[1:]]
        for command in (self, *(command for _, command in _commands(self))):
            for option in command.get_params(ctx):
                if getattr(option, "is_flag", False):
                    # Else the help shows a value for it.
                    option.metavar = ""
        return super().parse_args(ctx, _arranged(self, args))

    def list_commands(self, ctx: Any) -> list[str]:
        return [name for name in dict.fromkeys([*_GROUP_OF, *self.commands]) if name in self.commands]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        commands: Mapping[str, Any] = self.commands
        for name, command in commands.items():
            command.rich_help_panel = _GROUP_OF.get(name)
        super().format_help(ctx, formatter)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        name = args[0]
        if name in INSTEAD and name not in self.commands:
            raise typer.Exit(refuse(f"ouro {name}: {INSTEAD[name]}"))
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: Any) -> NoReturn:
        """Run the command, and exit with the code that it returns; a failed admin request takes one line."""
        try:
            code = super().invoke(ctx)
        except AdminError as error:
            code = refuse(f"ouro: {error}")
        raise typer.Exit(code)


def _arranged(root: Any, words: Sequence[str]) -> list[str]:
    """Reorder the words: global options, the command, its arguments. Without a command they stay as they are."""
    general = options_of(root)
    for path, command in _commands(root):
        found = _as_command(words, path, general, options_of(command))
        if found is not None:
            return found
    # The options of a command that there isn't would be complained of first.
    return next(([word] for word in words if word in INSTEAD and words[0].startswith("-")), list(words))


def _as_command(
    words: Sequence[str], path: Sequence[str], general: Mapping[str, bool], own: Mapping[str, bool]
) -> list[str] | None:
    """As ``_arranged``, if the words are a call of this command; else None."""
    before: list[str] = []
    after: list[str] = []
    awaited = list(path)
    rest = list(words)
    while rest:
        word = rest.pop(0)
        if awaited and word == awaited[0]:
            del awaited[0]
            continue
        if word == "--" and not awaited:
            after += [word, *rest]
            break
        if path == ("shell",) and word == "-h" and not awaited:
            # psql's host is an argument here.
            after.append(rest.pop(0) if rest else "--help")
            continue
        if path == ("bench",) and word == "--json" and not awaited and (not rest or rest[0].startswith("--")):
            # It takes a file here, and is a flag of the other commands.
            word = "--json=-"
        name, has_value, value = word.partition("=")
        if path == ("shell",) and name in CQLSH:
            name = CQLSH[name]
            word = name + has_value + value
        is_early = len(awaited) == len(path)
        if path == SERVE and word.startswith("--") and (name.startswith("--tls") or name not in general):
            side, takes_value = after, bool(rest) and not rest[0].startswith("-") and rest[:1] != awaited
        elif path == ("psql",) and name == "--version" and not is_early:
            side, takes_value = after, False
        elif name in general and (is_early or name not in own):
            side, takes_value = before, general[name]
        elif name in own or name == "--help" or not awaited:
            side, takes_value = after, own.get(name, False)
        else:
            return None
        if takes_value and not has_value and not rest:
            # The parser says what it lacks, and mustn't take the command for it.
            return None if awaited else [word] if side is before else [*before, *path, *after, word]
        side += [word, rest.pop(0)] if takes_value and not has_value else [word]
    return None if awaited else [*before, *path, *after]


def _commands(group: Any) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield each command with the words that call it; a group comes after its subcommands."""
    for name, command in getattr(group, "commands", {}).items():
        for path, inner in _commands(command):
            yield (name, *path), inner
        yield (name,), command


def options_of(command: Any) -> dict[str, bool]:
    """Map each name of a command's options to whether it takes a value."""
    return {
        name: not option.is_flag
        for option in command.params
        if option.param_type_name == "option"
        for name in (*option.opts, *option.secondary_opts)
    }


def admin_addresses(context: typer.Context, param: typer.CallbackParam, said: Any) -> Any:
    """Add the missing ports to an option's admin address, or to each of several.

    A node of the folder's ring gets that ring's port, any other host the default one.
    """

    def whole(text: str) -> str:
        # ``--into`` takes folders, too, and a plain word is more likely one that was mistyped than a host.
        is_word = not {".", ":"} & set(text) and text != "localhost"
        if "/" in text or (param.name == "into" and (is_word or expanded(text).exists())):
            return text
        try:
            nodes = layout.load(expanded(context.params.get("data") or layout.DEFAULT_FOLDER)).members
        except layout.LayoutError:
            nodes = ()
        return with_port(text, next((one.admin_port for one in nodes if one.address == text), ADMIN_PORT))

    return whole(said) if isinstance(said, str) else said and [whole(text) for text in said]


# The options that many commands take

HERE = "the cluster in ./ouro-ring, else 127.0.0.1:{}"
Admin = Annotated[
    str | None,
    typer.Option(
        metavar="HOST[:PORT]",
        help="Admin address of the node to ask.",
        show_default=HERE.format(7070),
        callback=admin_addresses,
    ),
]
Admins = Annotated[
    list[str] | None,
    typer.Option(
        metavar="HOST[:PORT]",
        callback=admin_addresses,
        help="Admin address of a node. May be repeated.",
        show_default=HERE.format(7070),
    ),
]
Data = Annotated[
    str | None,
    typer.Option(metavar="DIR", help="Data directory of a node or cluster on this machine.", is_eager=True),
]
IdentityFiles = Annotated[
    list[str] | None,
    typer.Option(
        "--identity", metavar="FILE", help="File with the private key of encrypted backups. May be repeated."
    ),
]
AsJson = Annotated[bool, typer.Option("--json", help="Print the result as JSON.")]
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until it has finished.")]
