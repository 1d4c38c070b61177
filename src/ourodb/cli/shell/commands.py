"""The shell's own commands, which set how statements run and how rows are shown.

Each takes the words after its name and returns the text to print; without words it reports the current setting. They
have cqlsh's names, so that habits and scripts keep working.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.cli.shell.session import Session
from ourodb.cql.wire.codes import Consistency

HELP: Final = """\
Statements end with a semicolon and may take several lines. BEGIN BATCH goes on
until APPLY BATCH;, and BEGIN TRANSACTION until COMMIT TRANSACTION;. These end
with their line:

  DESCRIBE KEYSPACES | TABLES  list their names
  DESCRIBE KEYSPACE k | TABLE t
                               show its CREATE statements
  CONSISTENCY [level]          replicas that must answer: ONE, LOCAL_QUORUM (the
                               default), QUORUM, ALL, ...
  SERIAL CONSISTENCY [level]   for conditional writes: SERIAL or LOCAL_SERIAL
  TRACING [ON | OFF]           show what each statement did, and when
  PAGING [ON | OFF | rows]     stop after so many rows and ask, at a terminal
  EXPAND [ON | OFF | AUTO]     show a line a value; AUTO does where rows are
                               wider than the terminal
  SOURCE 'file'                run the statements of a file
  SHOW VERSION | HOST          show the node that the shell is connected to
  CLEAR, EXIT                  or Ctrl-L, Ctrl-D; Ctrl-C stops a statement

As in psql: \\dt lists tables, \\d t describes one, \\l lists keyspaces, \\c k uses
one, \\i runs a file, \\x expands, and \\q leaves."""

SCREEN_ROWS: Final = 100
_MISSING: Final = {
    "COPY": "ouro import reads a file into a table, and ouro export writes one",
    "CAPTURE": "send the output to a file: ouro shell -e '...' > file",
    "LOGIN": "leave, and come back with ouro shell --user NAME",
    "KILL": "it is one of ouro demo; in a terminal, type ouro down --node N --kill",
    "RESTART": "it is one of ouro demo; in a terminal, type ouro up",
    "STATUS": "it is one of ouro demo; in a terminal, type ouro status",
    "HISTORY": "use the arrow keys, or Ctrl-R to search",
}
_SERIAL_LEVELS: Final = (Consistency.SERIAL, Consistency.LOCAL_SERIAL)


class CommandError(Exception):
    """The command can't be done as it stands; one line for the user."""


class Exit(Exception):
    """The user wants to leave."""


@dataclass(slots=True)
class Controls:
    """What the commands set and call in their shell.

    Attributes:
        screen_rows: rows shown before the shell asks whether to go on; 0: never ask.
        commands: further commands by name, as ``ouro demo`` has them.
        is_expanded: print one line per value; None: only if the rows are too wide.
    """

    session: Session
    greeting: Callable[[], str]
    run_file: Callable[[str], None]
    is_interactive: bool
    screen_rows: int
    commands: Mapping[str, Command]
    is_expanded: bool | None = None


Command = Callable[[Controls, Sequence[str]], str]


def run(controls: Controls, text: str) -> str:
    """Run one command, and return the text to print.

    Raises:
        CommandError: the command is unknown, or its arguments are wrong.
        Exit: it was EXIT.
    """
    name, *words = text.split()
    name = name.upper()
    if name in controls.commands:
        return controls.commands[name](controls, words)
    if name in _MISSING:
        raise CommandError(f"{name} isn't a command here: {_MISSING[name]}")
    return _COMMANDS[name](controls, words)


def _help(controls: Controls, words: Sequence[str]) -> str:
    return HELP + (f"\n\nHere also: {', '.join(controls.commands)}" if controls.commands else "")


def _exit(controls: Controls, words: Sequence[str]) -> str:
    raise Exit


def _clear(controls: Controls, words: Sequence[str]) -> str:
    return "\x1b[H\x1b[2J" if controls.is_interactive else ""


def _consistency(controls: Controls, words: Sequence[str]) -> str:
    settings = controls.session.settings
    if not words:
        return f"Consistency level is {settings.consistency.name}."
    settings.consistency = _level(words, [level for level in Consistency if level not in _SERIAL_LEVELS])
    return f"Consistency level set to {settings.consistency.name}."


def _serial(controls: Controls, words: Sequence[str]) -> str:
    settings = controls.session.settings
    if [word.upper() for word in words[:1]] != ["CONSISTENCY"]:
        raise CommandError("it is SERIAL CONSISTENCY [SERIAL | LOCAL_SERIAL]")
    if not words[1:]:
        return f"Serial consistency level is {settings.serial_consistency.name}."
    settings.serial_consistency = _level(words[1:], _SERIAL_LEVELS)
    return f"Serial consistency level set to {settings.serial_consistency.name}."


def _level(words: Sequence[str], levels: Sequence[Consistency]) -> Consistency:
    asked = " ".join(words).upper()
    for level in levels:
        if level.name == asked:
            return level
    raise CommandError(
        f"there is no level {' '.join(words)}; {', '.join(level.name for level in levels)} are"
    )


def _tracing(controls: Controls, words: Sequence[str]) -> str:
    settings = controls.session.settings
    settings.is_traced = _switch("TRACING", words, settings.is_traced)
    return f"Tracing is {'on' if settings.is_traced else 'off'}."


def _paging(controls: Controls, words: Sequence[str]) -> str:
    if len(words) == 1 and words[0].isdecimal() and 0 < int(words[0]) <= 100_000:
        controls.screen_rows = int(words[0])
    else:
        is_on = _switch("PAGING", words, controls.screen_rows > 0, "a number of rows up to 100,000")
        if is_on != (controls.screen_rows > 0):
            controls.screen_rows = SCREEN_ROWS if is_on else 0
    return f"Paging is on, with {controls.screen_rows:,} rows." if controls.screen_rows else "Paging is off."


def _expand(controls: Controls, words: Sequence[str]) -> str:
    if [word.upper() for word in words] == ["AUTO"]:
        controls.is_expanded = None
    elif words:
        controls.is_expanded = _switch("EXPAND", words, False, "AUTO")
    return f"Expanded output is {'auto' if controls.is_expanded is None else 'on' if controls.is_expanded else 'off'}."


def _switch(name: str, words: Sequence[str], is_on: bool, other: str = "") -> bool:
    """Parse ON or OFF; without a word, return the current setting."""
    if not words:
        return is_on
    asked = " ".join(words).upper()
    if asked not in ("ON", "OFF"):
        raise CommandError(f"{name} is ON or OFF{other and ', or ' + other}, not {' '.join(words)}")
    return asked == "ON"


def _show(controls: Controls, words: Sequence[str]) -> str:
    asked = " ".join(words).upper()
    if asked not in ("VERSION", "HOST"):
        raise CommandError(
            "it is SHOW VERSION or SHOW HOST; DESCRIBE TABLES and DESCRIBE KEYSPACES list what there is"
        )
    return controls.greeting()


def _source(controls: Controls, words: Sequence[str]) -> str:
    path = " ".join(words)
    if path[:1] in ("'", '"') and path[-1:] == path[:1]:
        path = path[1:-1]
    if not path:
        raise CommandError("it is SOURCE 'file'")
    controls.run_file(path)
    return ""


_COMMANDS: Final[dict[str, Command]] = {
    "HELP": _help,
    "EXIT": _exit,
    "QUIT": _exit,
    "CLEAR": _clear,
    "CLS": _clear,
    "CONSISTENCY": _consistency,
    "SERIAL": _serial,
    "TRACING": _tracing,
    "PAGING": _paging,
    "EXPAND": _expand,
    "SHOW": _show,
    "SOURCE": _source,
}
