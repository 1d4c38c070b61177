"""``ouro up`` and ``ouro down``: start and stop a ring on this machine, in the background.

``up`` starts every node of the ring that isn't running, waits until all see each other and agree, and leaves them
running. If a new ring can't form, it stops the nodes again, so that the next try starts afresh. A ring that had formed
before keeps running without a node that can't start, as it does when a node dies. A node that the cluster has removed
says so by its exit code, and isn't started again. Only ``--postgres`` restarts nodes that run, if they lack it.

The command checks its arguments before it touches the folder. It also discards options and certificates with which the
nodes then fail to start.

Exit codes: 0; 1 when nodes didn't come up, or didn't go down; 2 when it couldn't begin.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from rich.live import Live
from rich.table import Table
from rich.text import Text

from ourodb import __version__, is_compiled
from ourodb.base.addresses import host_and_port
from ourodb.base.contact import is_running
from ourodb.base.installer import compiling_advice
from ourodb.cli.console import console, known, plain_table
from ourodb.cli.output import refuse, say, say_json, say_result
from ourodb.cli.ring_options import (
    check_options,
    config_of,
    has_own_tls,
    lost_variables,
    merged,
    own_tls,
    shown_options,
    with_own_tls,
)
from ourodb.client.admin import AdminClient, AdminError
from ourodb.client.credentials import CA, current
from ourodb.client.local import layout
from ourodb.client.local.agreement import disagreement, look, older_peers
from ourodb.client.local.layout import LayoutError, NodePlan, RingPlan
from ourodb.client.local.numbers import chosen, numbers_of
from ourodb.client.local.process import WAS_REMOVED, how_it_ended, variables_of, who_listens
from ourodb.client.local.residents import USUAL, residents
from ourodb.client.local.ring import (
    PASSWORD_VARIABLE,
    LocalRing,
    data_option,
    how_to_start,
    ring_that_listens,
    shown,
)
from ourodb.config import DEFAULT_POSTGRES_PORT, NO_SINGLE_SERVER, expanded, load
from ourodb.errors import ConfigurationProblem

UP_SECONDS_MAX: Final = 120.0
DOWN_SECONDS_MAX: Final = 60.0
JOIN_SECONDS_MAX: Final = 20.0
"""A node that copies its rows for longer goes on in the background."""
ELECTION_SECONDS_MAX: Final = 5.0
PORT_MAX: Final = 65535
LOOK_EVERY_S: Final = 0.05
REST_LOOK_EVERY_S: Final = 0.25
LOG_LINES: Final = 3


class UpError(Exception):
    """The ring isn't up; the text says why, in as many lines as it takes."""


@dataclass(frozen=True, slots=True)
class Asked:
    """The options of ``ouro up``; None if one wasn't given.

    Attributes:
        options: for every node's ``ouro serve``.
        tls: use TLS, with the ring's own certificates.
        force: nodes that have lost their data rejoin even if they held the only replica of some rows.
        delay_ms: the round trip between two data centres.
        forget: names of remembered options.
        yes: fetch a missing PostgreSQL without asking.
    """

    nodes: int | None = None
    dcs: int | None = None
    racks: int | None = None
    cql_port: int | None = None
    peer_port: int | None = None
    admin_port: int | None = None
    options: tuple[str, ...] = ()
    tls: bool = False
    force: bool = False
    delay_ms: int | None = None
    postgres: bool = False
    postgres_port: int | None = None
    postgres_servers: str = ""
    forget: tuple[str, ...] = ()
    yes: bool = False


def up(folder: Path, asked: Asked, *, as_json: bool = False) -> int:
    """Start the ring of a folder; returns the exit code."""
    started_s = time.monotonic()
    ring: LocalRing | None = None
    try:
        # Once before the folder is made for its lock, and once more when no other command can change it.
        ring = checked(folder, asked)
        _to_restart(ring, asked)
        _prepare_postgres(ring.plan, yes=asked.yes)
        with ring.held():
            ring = checked(folder, asked)
            stale = _to_restart(ring, asked)
            before = layout.load(ring.folder) if stale else ring.plan
            running = [node for node in ring.nodes if ring.pid(node) is not None and node not in stale]
            is_new = not ring.plan.is_formed
            with _certified(ring) if asked.tls else nullcontext():
                bring_up(ring, force=asked.force)
            _restart(ring, stale, before)
            more = (asked.nodes or 0) - len(ring.nodes)
            if more > 0:
                # Some of those that were counted had left, as they said when they were started.
                ring.plan = ring.plan.grown(more)
                bring_up(ring)
            _await_rest(ring)
            started = {node.address for node in ring.nodes} - {node.address for node in running}
            if _postgres_port(ring.plan) and (asked.postgres or started):
                _await_postgres(ring, started)
    except LayoutError as error:
        return refuse(f"ouro up: {error}")
    except UpError as error:
        return refuse(f"ouro up: {error}", 1)
    except KeyboardInterrupt:
        if ring is not None and any(ring.pid(node) is not None for node in ring.nodes):
            what = f"not waited for; stop the nodes with: ouro down --data {shown(folder)}"
        else:
            what = "interrupted; no node runs"
        return refuse(f"ouro up: {what}", 130)
    if as_json:
        say_json(_report(ring, running))
        return 0
    tell(ring, running, time.monotonic() - started_s)
    if asked.options and running:
        console().print("What stands after -- is for nodes that start from now on.")
    if asked.forget and running:
        console().print("Nodes that run keep a forgotten option until they stop.")
    if is_new and not is_compiled():
        say(f"\n{compiling_advice()}.")
    return 0


def checked(folder: Path, asked: Asked) -> LocalRing:
    """Plan and check the ring, without writing anything.

    Raises:
        LayoutError: it can't be started this way.
    """
    path = expanded(folder)
    ring = LocalRing(folder, planned(path, asked))
    running = [node for node in ring.nodes if ring.pid(node) is not None]
    stop = f"stop it first: ouro down{data_option(folder)}"
    if asked.tls and running and not has_own_tls(path, layout.load(path).options):
        raise LayoutError(f"the ring in {shown(folder)} runs without the TLS of --tls; {stop}")
    if asked.delay_ms is not None and asked.delay_ms != ring.plan.delay_ms:
        if len({node.dc for node in ring.nodes}) < 2:
            raise LayoutError("--delay-ms lies between data centres; start a new ring with --dcs 2 or more")
        if running:
            raise LayoutError(
                f"the ring in {shown(folder)} runs with --delay-ms {ring.plan.delay_ms}; {stop}"
            )
        ring.plan = replace(ring.plan, delay_ms=asked.delay_ms)
    if running and not (path / layout.SECRET).exists():
        raise LayoutError(
            f"{shown(path / layout.SECRET)} is gone, and nodes run that know it; put it back, or {stop}"
        )
    if (
        any(is_running(ring.data(node)) for node in ring.nodes if node not in running)
        and ring.plan.is_of_cores
    ):
        raise LayoutError(_of_cores(folder))
    _check_ports(ring, [node for node in ring.nodes if node not in running])
    return ring


def _check_ports(ring: LocalRing, absent: Sequence[NodePlan]) -> None:
    """Raises LayoutError if one that these nodes need is taken."""
    taken = ring.taken_ports(absent)
    if taken:
        raise LayoutError("; ".join(taken))
    _check_postgres_port(ring, absent)


def _check_postgres_port(ring: LocalRing, nodes: Sequence[NodePlan]) -> None:
    port = _postgres_port(ring.plan)
    for node in nodes if port else ():
        if who := who_listens(node.address, port):
            raise LayoutError(
                f"{node.address}:{port} is taken by {who}; another port is chosen with --postgres-port"
            )


def _postgres_port(plan: RingPlan) -> int:
    return config_of(plan.options).postgres


def _prepare_postgres(plan: RingPlan, *, yes: bool) -> None:
    """Find or fetch PostgreSQL and build the extension, once for all nodes. Raises LayoutError."""
    config = config_of(plan.options)
    if not config.postgres:
        return
    if config.auth == "password" and not (config.postgres_password or os.environ.get(PASSWORD_VARIABLE)):
        raise LayoutError(
            "with --auth password PostgreSQL asks for passwords; give its user postgres one, after --:"
            " --postgres-password @FILE"
        )
    from ourodb.cli.postgres_setup import build_extension, obtain_programs

    try:
        build_extension(obtain_programs(os.environ.get("OURO_POSTGRES_BIN") or config.postgres_bin, yes=yes))
    except ConfigurationProblem as problem:
        raise LayoutError(str(problem)) from problem


def _to_restart(ring: LocalRing, asked: Asked) -> list[NodePlan]:
    """Return the nodes that run without the PostgreSQL that is asked for.

    Raises:
        LayoutError: a restart would change more than that, or wouldn't help.
    """
    pids = {node: pid for node in ring.nodes if (pid := ring.pid(node))}
    if not pids or not (asked.postgres or asked.postgres_port):
        return []

    def refusal(how: str) -> LayoutError:
        stop = f"stop it first: ouro down{data_option(ring.folder)}"
        return LayoutError(f"the ring in {shown(ring.folder)} runs {how}; {stop}")

    current.turn_to(ring.folder, residents(ring.folder))
    try:
        serving = _client(ring).ask("/status").get("postgres", {}).get("candidates", ())
        ports = dict(host_and_port(one["address"]) for one in serving)
        found = [node for node in pids if ports.get(node.address) != _postgres_port(ring.plan)]
        for node in found:
            if node.address in ports:
                raise refusal(f"with PostgreSQL on port {ports[node.address]}")
            if AdminClient([node.admin]).ask("/status").get("version") != __version__:
                raise refusal("another version of OuroDB, which a restart would upgrade")
            if lost := lost_variables(variables_of(pids[node]), ring.plan.options):
                raise refusal(f"with {', '.join(lost)}, which this shell lacks")
    except AdminError as error:
        raise LayoutError(str(error)) from error
    _check_postgres_port(ring, found)
    return found


def _restart(ring: LocalRing, nodes: Sequence[NodePlan], before: RingPlan) -> None:
    """Restart one node after the other. One that fails gets its former options back. Raises as ``bring_up``."""
    for node in nodes:
        say(f"Restarting {ring.called(node)} with PostgreSQL", sys.stderr)
        _stop(ring, [node])
        try:
            bring_up(ring)
        except UpError, LayoutError:
            _stop(ring, [node])
            ring.plan = replace(ring.plan, options=before.options)
            layout.save(ring.folder, ring.plan)
            bring_up(ring)
            raise


def _stop(ring: LocalRing, nodes: Sequence[NodePlan]) -> None:
    stuck = ring.stop(nodes, kill=False, timeout_s=DOWN_SECONDS_MAX)
    ring.stop(stuck, kill=True, timeout_s=DOWN_SECONDS_MAX)


def _of_cores(folder: Path) -> str:
    return f"ouro serve --cores runs the nodes in {shown(folder)}; Ctrl-C or SIGTERM stops it, and them"


@contextmanager
def _certified(ring: LocalRing) -> Iterator[None]:
    """Create the ring's certificates if they are missing; new ones are kept only if the ring ends up using them.

    Raises:
        LayoutError: the certificates can't be written.
    """
    from ourodb.client.local.authority import NODE, make_authority

    folder = ring.folder
    new = [path for path in (folder / CA, folder / NODE) if not path.exists()]
    try:
        try:
            make_authority(folder, [f"127.0.0.{number}" for number in range(1, 255)])
        except OSError as error:
            raise LayoutError(f"can't write to {shown(folder)}: {error.strerror}") from error
        yield
    except BaseException:
        if not layout.is_there(folder) or not has_own_tls(folder, layout.load(folder).options):
            for path in new:
                path.unlink(missing_ok=True)
        raise


def planned(folder: Path, asked: Asked) -> RingPlan:
    """The ring's layout: the one it has, with what may be added to it, or a new one.

    Raises:
        LayoutError: what is asked contradicts the layout that is there.
    """
    for name, number, greatest in (
        ("--nodes", asked.nodes, None),
        ("--dcs", asked.dcs, None),
        ("--racks", asked.racks, None),
        ("--cql-port", asked.cql_port, PORT_MAX),
        ("--peer-port", asked.peer_port, PORT_MAX),
        ("--admin-port", asked.admin_port, PORT_MAX),
        ("--postgres-port", asked.postgres_port, PORT_MAX),
    ):
        if number is not None and not 1 <= number <= (greatest or number):
            raise LayoutError(
                f"{name} {number}: it takes 1 or more{f', up to {greatest}' if greatest else ''}"
            )
    ports = (asked.cql_port or 9042, asked.peer_port or 7000, asked.admin_port or 7070)
    if len(set(ports)) < len(ports):
        raise LayoutError("--cql-port, --peer-port and --admin-port have to differ")
    if not layout.is_there(folder):
        if layout.holds_store(folder):
            raise LayoutError(f"{shown(folder)} holds the data of one node; start it: {how_to_start(folder)}")
        dcs, racks = asked.dcs or 1, asked.racks or 1
        count = asked.nodes or max(3, dcs * racks)
        return layout.spread(
            count, dcs=dcs, racks=racks, ports=ports, options=_next_options(folder, (), asked)
        )
    plan = layout.load(folder).with_those_back(folder)
    first = plan.nodes[0]
    for name, value, present in (
        ("--dcs", asked.dcs, plan.dcs),
        ("--racks", asked.racks, plan.racks),
        ("--cql-port", asked.cql_port, first.cql_port),
        ("--peer-port", asked.peer_port, first.peer_port),
        ("--admin-port", asked.admin_port, first.admin_port),
    ):
        if value not in (None, present):
            raise LayoutError(
                f"the ring in {shown(folder)} was made with {name} {present}, which can't be changed"
            )
    plan = replace(plan, options=_next_options(folder, plan.options, asked))
    count = len(plan.members)
    if asked.nodes is None and not count:
        raise LayoutError(layout.all_left(folder))
    more = 0 if asked.nodes is None else asked.nodes - count
    if more < 0:
        raise LayoutError(
            f"the ring in {shown(folder)} has {count} nodes; to have fewer, let one leave: ouro decommission"
        )
    return plan.grown(more) if more else plan


def _next_options(folder: Path, remembered: Sequence[str], asked: Asked) -> tuple[str, ...]:
    if asked.postgres_servers:
        try:
            load({"postgres_servers": asked.postgres_servers}, {})
        except ConfigurationProblem as error:
            raise LayoutError(str(error)) from error
    if check_options(asked.options).tls_cert and has_own_tls(folder, remembered):
        # The ring's own authority hasn't signed that certificate.
        remembered = [option for option in remembered if option not in own_tls(folder)]
    if "--postgres-servers=one" in remembered:
        # Nodes refuse that option, and would leave the ring down.
        remembered = merged(remembered, ["--postgres-servers=all"])
    options = merged(remembered, asked.options, asked.forget)
    if asked.postgres_port or (asked.postgres and not config_of(options).postgres):
        options = merged(options, [f"--postgres={asked.postgres_port or DEFAULT_POSTGRES_PORT}"])
    return with_own_tls(folder, options) if asked.tls else options


def bring_up(ring: LocalRing, *, force: bool = False) -> None:
    """Start the nodes that aren't running, and wait until all agree.

    Args:
        force: nodes that lost their data rejoin even if they held the only replica of some rows.
    Raises:
        LayoutError: a port is in use, or the folder can't be written.
        UpError: a node exited, or they don't agree.
    """
    absent = [node for node in ring.nodes if ring.pid(node) is None]
    _check_ports(ring, absent)
    before = layout.load(ring.folder) if layout.is_there(ring.folder) else None
    if before is not None and "--postgres-servers=one" in before.options:
        say(f"The ring has run with --postgres-servers one, but {NO_SINGLE_SERVER}.", sys.stderr)
    had_secret = (ring.folder / layout.SECRET).exists()
    ring.plan = ring.plan.after(before)
    ring.prepare()
    current.turn_to(ring.folder, residents(ring.folder))
    try:
        for node in absent:
            ring.start(node, *(["--force"] if force else []))
        _wait(ring, absent)
    except UpError, LayoutError, KeyboardInterrupt:
        if before is not None and before.is_formed:
            _go_back(ring, before, absent)
        else:
            ring.stop(absent, kill=True, timeout_s=DOWN_SECONDS_MAX)
            for node in absent:
                with suppress(OSError):
                    ring.data(node).rmdir()
            if not any(ring.data(node).exists() for node in ring.nodes):
                # Nothing has begun: the next try may ask for something else.
                ring.forget(with_secret=not had_secret)
        raise
    ring.formed()


def _go_back(ring: LocalRing, before: RingPlan, started: Sequence[NodePlan]) -> None:
    """Restore the previous ring: stop the nodes that were being added, and bring back its former options."""
    known = {node.name for node in before.nodes}
    ring.stop([node for node in started if node.name not in known], kill=True, timeout_s=DOWN_SECONDS_MAX)
    if merged(ring.plan.options, ()) != merged(before.options, ()):
        _stop(ring, started)
    nodes = tuple(node for node in ring.plan.nodes if node.name in known)
    layout.save(ring.folder, replace(before, nodes=nodes))


def _wait(ring: LocalRing, started: Sequence[NodePlan]) -> None:
    until = time.monotonic() + UP_SECONDS_MAX
    missing = {node.name: "starts" for node in ring.nodes}
    steps: set[tuple[str, str]] = set()
    with Live(_progress(ring, missing), console=console(), transient=True, refresh_per_second=10) as live:
        while True:
            reports = look(ring.nodes)
            missing = disagreement(ring.nodes, reports)
            if not missing:
                return
            for node in ring.nodes:
                # An older node runs until the user stops it, and `ouro down` can't run beside this command.
                # So end at once. A report may still name a node that this command has just started anew.
                if older_peers(reports[node.name]) - {one.peer for one in started}:
                    raise UpError(f"{ring.called(node)} {missing[node.name]}")
            if not steps >= missing.items():
                # A slow machine is waited for as long as a node gets further.
                steps |= missing.items()
                until = time.monotonic() + UP_SECONDS_MAX
            live.update(_progress(ring, missing))
            ended = [(node, code) for node in started if (code := ring.exit_code(node)) is not None]
            gone = [node for node, code in ended if code == WAS_REMOVED]
            if gone and ring.plan.is_formed:
                ring.left(gone)
                started = [node for node in started if node not in gone]
                if not ring.nodes:
                    raise UpError(layout.all_left(ring.folder))
                continue
            if ended:
                raise UpError(_why_ended(ring, ended))
            if time.monotonic() > until:
                raise UpError(
                    f"after {UP_SECONDS_MAX:.0f} s without progress "
                    + "; ".join(
                        f"{ring.called(node)} {missing[node.name]} (log: {shown(ring.log(node))})"
                        for node in ring.nodes
                        if node.name in missing
                    )
                )
            time.sleep(LOOK_EVERY_S)


def _await_rest(ring: LocalRing) -> None:
    """Give the nodes time to elect a metadata leader, and new ones to get their rows: the next command needs both."""
    since = time.monotonic()
    with console().status("The nodes elect a leader, or copy rows"):
        while status := _status(ring):
            timeout = (
                JOIN_SECONDS_MAX if _joining(status) else 0 if status.get("leader") else ELECTION_SECONDS_MAX
            )
            if time.monotonic() >= since + timeout:
                return
            time.sleep(REST_LOOK_EVERY_S)


def _await_postgres(ring: LocalRing, started: set[str]) -> None:
    """Wait until every server takes logins, and the URL has the nodes that were started.

    Raises:
        UpError: a node can't start one, or it takes too long.
    """
    from ourodb.cli.postgres_setup import await_server
    from ourodb.cli.servers import await_servers, causes

    client = _client(ring)
    try:
        await_server(client, started)
        if (report := await_servers(client))["missing"]:
            raise UpError(
                f"the nodes are up, but {causes(report)}; see ouro status{data_option(ring.folder)}"
            )
    except AdminError as error:
        raise UpError(
            f"the nodes are up, but PostgreSQL isn't: {error}; see ouro status{data_option(ring.folder)}"
        ) from error


def _joining(status: Mapping[str, Any]) -> list[int]:
    return [member["id"] for member in status.get("members", ()) if member["movement"] == "join"]


def _progress(ring: LocalRing, missing: Mapping[str, str]) -> Table:
    table = plain_table("node", "CQL", "")
    for node in ring.nodes:
        what = missing.get(node.name)
        if what == "starts" and any("joining" in line for line in ring.last_words(node)):
            what = "joins"
        state = Text("up", style="green") if what is None else Text(what, style="yellow")
        table.add_row(ring.called(node), node.cql, state)
    return table


def _why_ended(ring: LocalRing, ended: Sequence[tuple[NodePlan, int]]) -> str:
    lines = []
    for node, code in ended:
        words = ring.last_words(node)[-LOG_LINES:] or ["it said nothing"]
        lines.append(f"{ring.called(node)} ended ({how_it_ended(code)}); the end of {shown(ring.log(node))}:")
        lines += [f"    {line}" for line in words]
    return "\n".join(lines)


def _client(ring: LocalRing) -> AdminClient:
    return AdminClient([node.admin for node in ring.nodes])


def _status(ring: LocalRing) -> Mapping[str, Any]:
    """What the first node that answers says of the ring."""
    try:
        return _client(ring).ask("/status")
    except AdminError:
        return {}


def _report(ring: LocalRing, running: Sequence[NodePlan]) -> dict[str, Any]:
    numbers = numbers_of(ring)
    nodes = [
        {
            "name": node.name,
            "id": numbers[node.name] or None,
            "cql": node.cql,
            "peer": node.peer,
            "admin": node.admin,
            "dc": node.dc,
            "rack": node.rack,
            "pid": ring.pid(node),
            "ran_already": node in running,
        }
        for node in ring.nodes
    ]
    report = {"data": str(ring.folder.resolve()), "nodes": nodes, "delay_ms": ring.plan.delay_ms}
    postgres = _status(ring).get("postgres")
    return report | {"postgres_url": postgres["url"]} if postgres else report


def cqlsh() -> str:
    """The command for cqlsh, which the first release's demo prints."""
    beside = Path(sys.executable).with_name("cqlsh")
    return shown(beside) if beside.exists() else "cqlsh"


def tell(ring: LocalRing, running: Sequence[NodePlan], seconds: float) -> None:
    """Print the running nodes, and the commands to use next."""
    output = console()
    folder = shown(ring.folder)
    option = data_option(ring.folder)
    count = len(ring.nodes)
    nodes = "1 node is" if count == 1 else f"{count} nodes are"
    if len(running) == count:
        output.print(f"{nodes} up; all ran already.")
    else:
        output.print(f"{nodes} up and agreed, after {seconds:.1f} s.")
    status = _status(ring)
    numbers = numbers_of(ring)
    table = plain_table("node", "CQL", "data centre", "rack", "process", "folder", "", right=("node",))
    for node in sorted(ring.nodes, key=lambda node: numbers[node.name]):
        already = "ran already" if node in running and len(running) < count else ""
        number, pid = known(numbers[node.name] or None), str(ring.pid(node) or "-")
        table.add_row(number, node.cql, node.dc, node.rack, pid, node.name, already)
    output.print(table)
    for joins in _joining(status):
        say(f"Node {joins} still copies its rows; watch it: ouro operations{option}")
    if any(ring.called(node, numbers) != node.name for node in ring.nodes):
        output.print("A number in a command is that of the first column, not that of a folder.")
    left = [ring.called(node) for node in ring.plan.nodes if node.has_left]
    if left:
        say(
            f"Not started, since the cluster has removed: {', '.join(left)}"
            " (once its folder is deleted, a node joins afresh)"
        )
    first = ring.nodes[0]
    points = ",".join(dict.fromkeys(node.address for node in ring.nodes[:3]))
    output.print(f"\nContact points  {points}, port {first.cql_port}")
    if ring.plan.delay_ms:
        output.print(f"Round trip      {ring.plan.delay_ms} ms between data centres")
    if ring.plan.options:
        say(f"Options         {shown_options(ring.plan.options)}")
    output.print(f"Data in         {folder}")
    output.print(Text.assemble("Connect with    ", (f"ouro shell{option}", "bold")))
    if postgres := status.get("postgres"):
        output.print(Text.assemble("PostgreSQL      ", (f"ouro psql{option}", "bold")))
        output.print(f"  its URL       {shlex.quote(postgres['url'])}", soft_wrap=True)
        programs = postgres.get("programs")
        if programs and shutil.which("pg_dump") != f"{programs}/pg_dump":
            output.print(f'  its pg_dump   export PATH={shlex.quote(programs)}:"$PATH"', soft_wrap=True)
    look, stop = f"ouro status{option}", f"ouro down{option}"
    output.print(Text.assemble("Look at it with ", (look, "bold"), ", stop it with ", (stop, "bold")))
    if "page" in status:
        output.print(Text.assemble("In a browser    ", (status["page"], "bold")))


def down(folder: Path, *, kill: bool, node: str | None, as_json: bool = False) -> int:
    """Stop the ring of a folder, or one node of it; returns the exit code.

    Args:
        kill: with SIGKILL.
        node: as ``chosen`` takes it.
    """
    try:
        is_missing = not data_option(folder) and not layout.is_there(folder)
        if is_missing and (other := ring_that_listens(USUAL.listen, USUAL.cql_port)):
            raise LayoutError(f"there is no ring in {folder}, but port {USUAL.cql_port} belongs to {other}")
        ring = LocalRing.load(folder)
        numbers = (
            numbers_of(ring) if node is not None else {one.name: ring.number(one) for one in ring.plan.nodes}
        )
        meant = chosen(ring, node, numbers)
        with ring.held():
            running = [one for one in meant if ring.pid(one) is not None]
            if not running and ring.plan.is_of_cores and any(is_running(ring.data(one)) for one in meant):
                raise LayoutError(_of_cores(folder))
            with console().status("stopping"):
                left = ring.stop(running, kill=kill, timeout_s=DOWN_SECONDS_MAX)
    except LayoutError as error:
        return refuse(f"ouro down: {error}")
    if left:
        names = ", ".join(f"{ring.called(one, numbers)} (process {ring.pid(one)})" for one in left)
        return refuse(
            f"ouro down: after {DOWN_SECONDS_MAX:.0f} s these still run: {names}; end them with --kill", 1
        )
    report = {"stopped": [one.name for one in running], "ids": [numbers[one.name] or None for one in running]}
    names = ", ".join(ring.called(one, numbers) for one in running)
    what = f"{'killed' if kill else 'stopped'} {names}" if names else "nothing ran"
    say_result(report, f"{what} in {shown(folder)}", as_json=as_json)
    return 0
