"""The interactive prompt, with line editing, highlighting, completion and history."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

from prompt_toolkit import PromptSession
from prompt_toolkit.application import get_app
from prompt_toolkit.filters import Condition
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.lexers import PygmentsLexer
from pygments.lexers.sql import SqlLexer

from ourodb.cli.output import say
from ourodb.cli.shell.commands import Exit
from ourodb.cli.shell.completion import CqlCompleter
from ourodb.cli.shell.output import visible
from ourodb.cli.shell.shell import Shell
from ourodb.cli.shell.statements import is_whole
from ourodb.client.connection import ClientError


class _Kept(FileHistory):
    """History in a file that only its owner reads; what has a password in it isn't written."""

    def store_string(self, string: str) -> None:
        if "password" not in string.lower():
            super().store_string(string)


def history_file() -> Path:
    """Return the history file: OURO_SHELL_HISTORY, or a file in the XDG state folder."""
    named = os.environ.get("OURO_SHELL_HISTORY")
    if named:
        return Path(named).expanduser()
    state = os.environ.get("XDG_STATE_HOME") or "~/.local/state"
    return Path(state).expanduser() / "ourodb" / "shell_history"


def converse(shell: Shell, tour: Sequence[tuple[str, str]] = (), *, keeps_history: bool = True) -> None:
    """Ask for statements and run them until the user leaves.

    Args:
        tour: descriptions with their statements. The empty prompt shows the next one, and Enter runs it.
        keeps_history: in the history file.
    """
    steps = list(tour)
    completer = CqlCompleter(shell.session)
    prompt: PromptSession[str] = PromptSession(
        history=_history() if keeps_history else InMemoryHistory(),
        completer=completer,
        complete_while_typing=False,
        lexer=PygmentsLexer(SqlLexer),
        multiline=Condition(lambda: not is_whole(get_app().current_buffer.text)),
        prompt_continuation=lambda width, line, soft: "... ".rjust(width),
    )
    say(shell.greeting())
    print("HELP lists what there is beside CQL; Tab completes names; EXIT leaves.")
    while True:
        if shell.is_schema_new:
            completer.refresh()
            shell.is_schema_new = False
        keyspace = shell.session.keyspace
        prompt.placeholder = [("italic", f"(press Enter to {steps[0][0]})")] if steps else None
        try:
            text = prompt.prompt(f"ouro{':' + visible(keyspace) if keyspace else ''}> ")
            if steps and not text:
                text = prompt.prompt(default=steps.pop(0)[1], accept_default=True)
        except KeyboardInterrupt:
            continue
        except EOFError:
            return
        try:
            shell.run_text(text)
        except Exit:
            return
        except ClientError as error:
            shell.tell(str(error))
        except KeyboardInterrupt:
            shell.tell("Stopped. What was under way may still take effect.")


def _history() -> History:
    """What was typed before; kept in memory alone where there is no place for it."""
    path = history_file()
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.touch(mode=0o600)
    except OSError:
        return InMemoryHistory()
    return _Kept(str(path))
