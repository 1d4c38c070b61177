"""Runs ``ouro follow``: checks its options, opens the sink, and shows the lag on standard error."""

from __future__ import annotations

import hashlib
import json
import os
import re
import signal
import socket
import sqlite3
import sys
import threading
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from ourodb.base.installer import how_to_install
from ourodb.cli.follow_nodes import AdminPorts
from ourodb.cli.output import width
from ourodb.client.credentials import read_password
from ourodb.config import expanded
from ourodb.connectors import addresses
from ourodb.connectors.following.follower import Follower, Progress, as_debezium_json
from ourodb.connectors.following.lines import Lines, ReaderGone
from ourodb.connectors.following.posts import Posts
from ourodb.connectors.following.sink import FollowProblem, Say, Sink, SinkChanged, Table
from ourodb.connectors.importing import plan_file
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.source import ROW_NUMBER
from ourodb.connectors.importing.state import State
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.identifiers import quote_identifier

SOURCE_PASSWORD: Final = "OURO_SOURCE_PASSWORD"
STDOUT: Final = 1
INTERRUPTED: Final = 130
LINE_SECONDS: Final = 10.0
"""Between two lines about the lag, where standard error is no terminal."""
REPEAT_SECONDS: Final = 60.0
"""A message isn't repeated for this long."""

_KINDS: Final = {
    "http": "http",
    "https": "http",
    "kafka": "kafka",
    "postgresql": "postgresql",
    "postgres": "postgresql",
}
_FORMATS: Final = {"ouro": None, "debezium-json": as_debezium_json}
_EXTRAS: Final = {"kafka": "kafka", "postgresql": "import"}
_TIME: Final = re.compile(r"-?\d+ ?[a-z]{0,7}( ago)?|\d{4}-\d\d-\d\d.*|today|yesterday", re.IGNORECASE)


@dataclass(frozen=True)
class Asked:
    """The options of the command."""

    names: Sequence[str]
    to: str
    since: str
    position: str
    rescan: bool
    waits: bool
    headers: Sequence[str]
    settings: Sequence[str]
    plan: str
    password: str
    forces: bool
    name: str
    admins: Sequence[str]
    data: str | None
    form: str = "ouro"


def run(asked: Asked, *, quiet: bool, as_json: bool) -> int:
    """Returns 0; 1 if PostgreSQL may lack rows; 2 after an error; 130 if it was stopped before it had caught up."""
    is_printing = asked.to in ("", "-")
    # The lag would stand among the rows of a pipe or a file.
    is_closed = is_printing and sys.stdout is None
    is_mixed = (
        is_printing and not (is_closed or os.isatty(STDOUT)) and os.path.sameopenfile(STDOUT, STDOUT + 1)
    )
    display = Display(is_quiet=quiet or is_mixed, as_json=as_json)
    try:
        if is_closed:
            raise FollowProblem("standard output is closed; open it, or give --to")
        return _follow(asked, "stdout" if is_printing else _kind(asked.to), display)
    except ReaderGone:
        return 0
    except (FollowProblem, ImportProblem) as problem:
        display.fail(str(problem))
        return 2
    except KeyboardInterrupt:
        display.clear()
        return INTERRUPTED


def _kind(to: str) -> str:
    scheme, has_slashes, _ = to.lower().removeprefix("jdbc:").partition("://")
    kind = _KINDS.get(scheme.partition("+")[0]) if has_slashes else None
    if kind is None:
        raise FollowProblem(
            "--to takes https://, http://, kafka:// or postgresql://; for a file, use >> FILE"
        )
    return kind


def _follow(asked: Asked, kind: str, display: Display) -> int:
    _check(asked, kind)
    plan = plan_file.read(expanded(asked.plan)) if asked.plan else None
    nodes = AdminPorts(asked.admins, asked.data)
    tables = nodes.tables(asked.names or _planned(plan, display.say), display.say)
    # A signal outlasts the follower that it stops.
    is_signalled = threading.Event()
    while True:
        try:
            return _follow_tables(asked, kind, plan, nodes, tables, display, is_signalled)
        except SinkChanged as change:
            display.say(str(change))
            if is_signalled.is_set():
                return 0 if asked.waits else INTERRUPTED


def _follow_tables(
    asked: Asked,
    kind: str,
    plan: Plan | None,
    nodes: AdminPorts,
    tables: Sequence[Table],
    display: Display,
    is_signalled: threading.Event,
) -> int:
    since = _since(asked, tables)
    with closing(_sink(asked, kind, plan, display)) as sink:
        stored = sink.begin(tables)
        if not stored:
            raise FollowProblem("no table is left to follow")
        is_first = asked.rescan or not any(stored.values())
        if kind == "postgresql" and asked.plan and not asked.forces and is_first:
            _refuse_unswitched(expanded(asked.plan))
        if asked.since and nodes.means_any(asked.names, tables, sink.followed):
            # A table without a position may have changed since the start that --since was meant for.
            since = ""
            display.say("a position is stored, and counts in place of --since")
            if lacking := [str(table) for table, position in stored.items() if not position]:
                display.say(f"without a position, so all rows are sent: {', '.join(lacking)}")
        if kind == "http" and not asked.position:
            display.say("without --position FILE, the next start doesn't go on where this one ends")
        follower = Follower(nodes, sink, display.say, display.show, _FORMATS[asked.form])
        watched = asked.names or ([quote_identifier(plan.keyspace)] if plan else [])
        named = dict.fromkeys(tables, True)
        if kind == "postgresql":
            _left_out(plan, named | nodes.listed(watched, asks_again=False), stored, display.say)
        # The way back to PostgreSQL goes on with its plan's tables, and accounts for the others at its end.
        watch = partial(nodes.watch, watched, display.say, follower.stop, stops=kind != "postgresql")
        threading.Thread(target=watch, daemon=True).start()
        with _stopped_by_signals(follower.stop, is_signalled):
            has_caught_up = follower.run(
                {table: position or since for table, position in stored.items()},
                name=asked.name or f"{kind}@{socket.gethostname()}",
                waits=asked.waits,
                rescans=asked.rescan,
            )
    display.end(follower.progress)
    if nodes.missed:
        return 1
    if not asked.waits and not has_caught_up:
        return INTERRUPTED
    if kind == "postgresql":
        # A signal ends the follower even while no node answers.
        listed = nodes.listed(watched, asks_again=not asked.waits)
        if left_out := _left_out(plan, named | listed, stored, display.say):
            display.say(
                f"PostgreSQL may lack rows of {left_out}; to go back without them, name only the other tables"
            )
            return 1
    return 1 if follower.progress.waiting else 0


def _left_out(plan: Plan | None, asked: dict[Table, bool], followed: Collection[Table], say: Say) -> str:
    """Tell why tables don't go back to PostgreSQL, and return their names."""
    from ourodb.connectors.following.postgresql.sink import omissions

    reasons = omissions(plan, asked, followed)
    for table, reason in reasons.items():
        say(f"{table} is left out: {reason}")
    return ", ".join(map(str, reasons))


def _check(asked: Asked, kind: str) -> None:
    if not asked.names and not asked.plan:
        raise FollowProblem("name a table or a keyspace: ouro follow shop.orders")
    for option, is_given, kinds in (
        ("--header", asked.headers, ("http",)),
        ("--kafka", asked.settings, ("kafka",)),
        ("--source-password", asked.password, ("postgresql",)),
        ("--force", asked.forces, ("postgresql",)),
    ):
        if is_given and kind not in kinds:
            raise FollowProblem(f"{option} goes with --to {kinds[0]}://")
    if asked.form not in _FORMATS:
        raise FollowProblem(f"--format takes {' or '.join(_FORMATS)}")
    if _FORMATS[asked.form] and kind == "postgresql":
        raise FollowProblem("PostgreSQL gets rows, not events; leave --format out")
    if asked.position and kind in _EXTRAS:
        raise FollowProblem(f"{kind}:// keeps the position beside the rows; leave --position out")
    if asked.rescan and asked.since:
        raise FollowProblem("--rescan begins with all rows; leave --since out")


def _refuse_unswitched(plan: Path) -> None:
    """Before the switch the source may have newer rows than the cluster, and a scan would undo them."""
    if not plan.with_suffix(".import").is_dir():
        return
    try:
        with closing(State(plan)) as state:
            is_switched = state.is_switched
    except (OSError, sqlite3.Error) as error:
        raise FollowProblem(f"can't read whether {plan} was switched ({error}); if so, add --force") from None
    if not is_switched:
        raise FollowProblem(
            f"the import of {plan} wasn't switched, so PostgreSQL may have newer rows than the cluster, and would lose"
            " them. If the application still writes there, run the import with --switch first. If it has moved to the"
            " cluster, add --force"
        )


def _planned(plan: Plan | None, say: Say) -> list[str]:
    """For each source that has a key, the first table with the most columns."""
    assert plan is not None
    by_source: dict[str, str] = {}
    for table in sorted(plan.tables, key=lambda one: -len(one.source_columns)):
        name = str(Table(plan.keyspace, table.name))
        if ROW_NUMBER in table.source_key:
            say(f"{name} is left out: {table.source} has no key by which its rows could be found")
        elif by_source.setdefault(table.source, name) != name:
            say(f"{name} is left out: {by_source[table.source]} has the rows of {table.source}")
    return list(by_source.values())


def _since(asked: Asked, tables: Sequence[Table]) -> str:
    """As the feed takes it."""
    word = asked.since.lower()
    if word in ("", "start", "beginning", "earliest"):
        return ""
    if word in ("now", "latest"):
        return "now"
    if _TIME.fullmatch(word):
        raise FollowProblem(
            "--since takes now or a position of the feed, not a time; without it all rows are sent first"
        )
    if len(tables) > 1:
        raise FollowProblem("a position belongs to one table; --position FILE keeps those of several")
    return asked.since


def _sink(asked: Asked, kind: str, plan: Plan | None, display: Display) -> Sink:
    position = expanded(asked.position) if asked.position else None
    try:
        if kind == "stdout":
            return Lines(STDOUT, position, display.clear)
        if kind == "http":
            return Posts(asked.to, _lines(asked.headers), position)
        if kind == "kafka":
            from ourodb.connectors.following.kafka import Kafka

            return Kafka(asked.to, _lines(asked.settings), _feed_name(asked, plan))
        from ourodb.connectors.following.postgresql.sink import Postgresql

        password = read_password(asked.password) or os.environ.get(SOURCE_PASSWORD, "")
        return Postgresql(
            addresses.parse(asked.to, password), plan, display.say, rescans=asked.rescan, forces=asked.forces
        )
    except ModuleNotFoundError as error:
        raise FollowProblem(
            f"the package {error.name} is missing; install it with {how_to_install(_EXTRAS[kind])}"
        ) from None
    except OSError as error:
        raise FollowProblem(f"can't read {error.filename}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise FollowProblem("the file of an option isn't text in UTF-8") from None


def _feed_name(asked: Asked, plan: Plan | None) -> str:
    """The same for each start of the same command, on any machine."""
    names = sorted({name.strip() for name in asked.names}) or [plan.keyspace if plan else ""]
    return (
        names[0]
        if len(names) == 1
        else f"{names[0]}-{hashlib.sha256(' '.join(names).encode()).hexdigest()[:8]}"
    )


def _lines(said: Sequence[str]) -> list[str]:
    """The values of an option; @FILE stands for that file's lines, apart from comments."""
    lines = []
    for one in said:
        lines += expanded(one[1:]).read_text("utf-8-sig").splitlines() if one.startswith("@") else [one]
    return [line for line in lines if line.strip() and not line.lstrip().startswith("#")]


@contextmanager
def _stopped_by_signals(stop: threading.Event, is_signalled: threading.Event) -> Iterator[None]:
    """The first signal lets the write end that is under way; a second one doesn't wait for it."""

    def on_signal(*_: object) -> None:
        for number in before:
            signal.signal(number, signal.SIG_DFL)
        is_signalled.set()
        # The thread that this handler interrupts may hold the event's lock.
        threading.Thread(target=stop.set).start()

    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    for number in before:
        signal.signal(number, on_signal)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class Display:
    """Standard error: messages, and a line about the lag that a terminal keeps up to date."""

    def __init__(self, *, is_quiet: bool, as_json: bool) -> None:
        self._is_quiet = is_quiet
        self._as_json = as_json
        self._is_live = sys.stderr.isatty() and not as_json
        self._every_s = 1.0 if self._is_live else LINE_SECONDS
        self._lock = threading.RLock()
        self._said_s: dict[str, float] = {}
        self._shown_s = time.monotonic()
        self._shown_events = 0
        self._is_drawn = False

    def say(self, text: str) -> None:
        """Any thread may call this."""
        with self._lock:
            now_s = time.monotonic()
            self._said_s = {old: at_s for old, at_s in self._said_s.items() if now_s - at_s < REPEAT_SECONDS}
            if text not in self._said_s:
                self._said_s[text] = now_s
                self._print(text, {"message": text})

    def fail(self, text: str) -> None:
        self._print(f"ouro follow: {text}", {"error": text})

    def show(self, progress: Progress) -> None:
        seconds = time.monotonic() - self._shown_s
        if self._is_quiet or seconds < self._every_s:
            return
        rate = (progress.events - self._shown_events) / seconds
        self._shown_s, self._shown_events = time.monotonic(), progress.events
        text, report = _status(progress, rate)
        if not self._is_live:
            self._print(text, report)
            return
        with self._lock:
            self._is_drawn = True
            self._write(f"\r\x1b[K{text[: width(sys.stderr) - 1]}")

    def end(self, progress: Progress) -> None:
        if not self._is_quiet or progress.waiting:
            self._print(*_status(progress))
        self.clear()

    def clear(self) -> None:
        with self._lock:
            if self._is_drawn:
                self._write("\r\x1b[K")
            self._is_drawn = False

    def _print(self, text: str, report: object) -> None:
        with self._lock:
            self.clear()
            print(json.dumps(report) if self._as_json else text, file=sys.stderr, flush=True)

    def _write(self, text: str) -> None:
        """Past the folding of standard error."""
        os.write(sys.stderr.fileno(), text.encode())


def _status(progress: Progress, rate: float | None = None) -> tuple[str, dict[str, object]]:
    lag_s = progress.lag_s(time.time())
    behind = [str(table) for table, mark in progress.marks.items() if mark is None]
    parts = [f"{progress.events:,} event{'' if progress.events == 1 else 's'}"]
    parts += [] if rate is None else [f"{rate:,.0f} a second"]
    if lag_s is None:
        parts.append(f"catching up with {behind[0] if len(behind) == 1 else f'{len(behind)} tables'}")
    else:
        parts.append(f"lag {lag_s:.1f} s" if lag_s < 120 else f"lag {lag_s / 60:,.0f} min")
    if progress.waiting:
        parts.append(f"{progress.waiting:,} refused by PostgreSQL (see ouro_follow.waiting)")
    lag_s = None if lag_s is None else round(lag_s, 3)
    counts = {"events": progress.events, "waiting": progress.waiting}
    return ", ".join(parts), {**counts, "lag_s": lag_s, "catching_up": behind}
