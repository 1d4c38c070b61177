"""The guides for PostgreSQL, typed as they stand, on the cluster that the README starts.

If these fail, a reader gets an error from an example, or other output than its page shows.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from tests.harness import conda, postgres
from tests.manual.expected import ALL_READY, ON_ITS_OWN_CLUSTER, Does, expected_of
from tests.manual.pages import ON_POSTGRESQL, README, ROOT, STANDBY_GUIDES, commands, pages
from tests.manual.reader import Reader, typed
from tests.manual.terminal import Terminal

from ourodb.postgres.library import find_library

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

GUIDES = [
    page
    for page in pages()
    if page.startswith(ON_POSTGRESQL) and page not in STANDBY_GUIDES and typed(commands(page))
]
LEADER_STALLED = "the transaction has lost a lock"


@contextmanager
def new_cluster() -> Iterator[Reader]:
    if not postgres.is_here() or not postgres.PGBOUNCER.exists():
        pytest.skip("needs Debian's PostgreSQL and PgBouncer")
    find_library(conda.programs("postgresql"))
    # PostgreSQL's user can't enter pytest's folders.
    with tempfile.TemporaryDirectory() as name, closing(Terminal(Path(name), is_forked=True)) as terminal:
        Path(name).chmod(0o755)
        reader = Reader(terminal)
        reader.step(f"ln -s {shlex.quote(str(ROOT / 'demo'))} demo; PATH=$PATH:/usr/sbin", "at the start")
        for command in commands(README):
            if expected_of(command) is ON_ITS_OWN_CLUSTER:
                reader.follow(command, Does(after=ALL_READY))
        yield reader


def read(guides: list[str], *, may_start_over: bool = True) -> None:
    """Type the guides on one cluster.

    As the manual says, any statement can get 40001 when an overloaded machine stalls a leader. A page's commands aren't
    idempotent, so after that error, and only once, the page starts over on a new cluster.
    """
    left = list(guides)
    try:
        with new_cluster() as reader:
            while left:
                reader.read(left[0])
                del left[0]
    except AssertionError as error:
        if not may_start_over or LEADER_STALLED not in str(error):
            raise
        print(f"Starting over after: {error}")
        read(left, may_start_over=False)


def test_guides_one_after_the_other() -> None:
    read(GUIDES)


@pytest.mark.gate
def test_the_first_application() -> None:
    read(["docs/postgresql/first-application.md"])
