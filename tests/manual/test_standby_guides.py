"""The guides to read replicas and to the loss of a region, typed as they stand. The second continues the first.

If this fails, an operator who follows them in a disaster gets an error, or other output than they show.
"""

from __future__ import annotations

import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from tests.harness import conda
from tests.manual.pages import STANDBY_GUIDES, commands
from tests.manual.reader import Reader, typed
from tests.manual.terminal import Terminal

from ourodb.postgres.library import find_library

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(900)]

SHOWN_FOLDER = "/tmp/regions"


def test_standby_guides() -> None:
    programs = conda.programs("postgresql")
    find_library(programs)
    # PostgreSQL's user can't enter pytest's folders.
    with tempfile.TemporaryDirectory() as name, closing(Terminal(Path(name), is_forked=True)) as terminal:
        Path(name).chmod(0o755)
        reader, folder = Reader(terminal), terminal.type("pwd").output.strip()
        reader.step(f"PATH=$PATH:{programs}", "at the start")
        for page in STANDBY_GUIDES:
            for command in typed(commands(page)):
                reader.follow(replace(command, printed=command.printed.replace(SHOWN_FOLDER, folder)))
