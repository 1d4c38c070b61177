"""``ouro shell``, from its command line to its exit code."""

from __future__ import annotations

import codecs
import sys
from collections.abc import Callable, Sequence

from ourodb.cli.output import refuse, set_encoding_errors
from ourodb.cli.shell.addresses import with_way_in
from ourodb.cli.shell.commands import CommandError, Exit
from ourodb.cli.shell.session import Session
from ourodb.cli.shell.shell import Shell
from ourodb.client.connection import ClientError
from ourodb.errors import RequestError


def shell(
    connect: Callable[[], Session], texts: Sequence[str], files: Sequence[str], form: str, encoding: str
) -> int:
    """Connect, and run the texts and files ("-" is standard input) or ask for statements; returns the exit code."""
    given = [*files] or ([] if texts or sys.stdin.isatty() else ["-"])
    is_interactive = not given and not texts
    if form != "table":
        # A program would take an escape for the value.
        set_encoding_errors("strict")
    try:
        codecs.lookup(encoding or "utf-8")
        running = Shell(connect(), form, encoding, is_interactive=is_interactive)
        if is_interactive:
            from ourodb.cli.shell.prompt import converse

            converse(running)
            return 0
        for text in texts:
            # Python keeps the bytes of an argument that the locale lacks as surrogates.
            running.run_text(text.encode(errors="surrogateescape").decode(errors="surrogateescape"))
        for path in given:
            running.run_file(path)
    except Exit:
        pass
    except LookupError:
        return refuse(
            f"ouro shell: there is no encoding {encoding}; name one as Python does: --encoding latin-1"
        )
    except RequestError as error:
        return refuse(f"ouro shell: {error.message}")
    except (ClientError, CommandError) as error:
        return refuse(f"ouro shell: {with_way_in(str(error), 'ouro shell HOST PORT')}")
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # The reader has closed the pipe; nothing is left to be written at exit.
        sys.stdout = None
        return 0
    return 2 if running.has_failed else 0
