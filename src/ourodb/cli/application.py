"""Lists the commands of ``ouro``; ``arguments.GROUPS`` orders them for the help.

A command that asks a node's admin API is a function of its own module, with its options and help. The others are
declared here, and import what they need when they run, so that their libraries don't slow down another command. A
command returns its exit code, or raises AdminError (``Commands.invoke``).

Modules with commands don't postpone their annotations: typer would compile each string several times at every start.
"""

import errno
import re
import sys
from collections.abc import Sequence
from contextlib import redirect_stderr
from dataclasses import fields, replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from ourodb import __version__
from ourodb.base import limits
from ourodb.base.addresses import with_port
from ourodb.cli.arguments import HERE, Admin, AsJson, Commands, Data
from ourodb.cli.backup.commands import commands as backup_commands
from ourodb.cli.clock import clock
from ourodb.cli.exporting import export
from ourodb.cli.follow import follow
from ourodb.cli.gossip import gossip
from ourodb.cli.handover import handover
from ourodb.cli.importing import import_
from ourodb.cli.init import init
from ourodb.cli.jobs import JOBS
from ourodb.cli.metadata import metadata, recover
from ourodb.cli.ok_to_stop import ok_to_stop
from ourodb.cli.operations import operations, rebalance
from ourodb.cli.output import folding, refuse, set_encoding_errors
from ourodb.cli.postgres import install_postgres
from ourodb.cli.promote import promote
from ourodb.cli.ranges import lead, merge, move, ranges, split
from ourodb.cli.removal import cancel, decommission, heal, remove
from ourodb.cli.repair import repair, verify
from ourodb.cli.restore.command import restore
from ourodb.cli.ring import ring
from ourodb.cli.servers import servers
from ourodb.cli.snapshot import snapshot, snapshots
from ourodb.cli.status import status
from ourodb.cli.storage import storage
from ourodb.cli.tables import tables
from ourodb.cli.upgrade import upgrade
from ourodb.cli.users import add
from ourodb.client.admin import AdminError
from ourodb.client.credentials import current

application = typer.Typer(
    name="ouro",
    help="OuroDB, a distributed database that speaks PostgreSQL and CQL.",
    epilog="Options may come before or after the command. Run ouro COMMAND --help for details.",
    cls=Commands,
    add_completion=False,
    pretty_exceptions_enable=False,
)


UsageError: Any = typer.BadParameter.__base__
"""The base class of command line errors, which typer doesn't export."""


def run(arguments: Sequence[str]) -> int:
    """Run a command, and return its exit code. A usage error is reported in one sentence."""
    set_encoding_errors("backslashreplace")
    with redirect_stderr(folding(sys.stderr)):
        try:
            code = _run(arguments)
            if sys.stdout is not None:
                sys.stdout.flush()
        except UnicodeEncodeError as error:
            return refuse(
                f"ouro: the encoding {error.encoding} lacks the character {error.object[error.start]!a};"
                " use UTF-8, as with LC_ALL=C.UTF-8"
            )
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EPIPE):
                raise
            # Else Python would try the rest of the output again as it exits.
            sys.stdout = None
            return refuse(f"ouro: can't write {error.filename or 'all output'}: {error.strerror}")
        return code


def _run(arguments: Sequence[str]) -> int:
    try:
        code = application(list(arguments) or ["--help"], prog_name="ouro", standalone_mode=False)
    except UsageError as error:
        first = f" {arguments[0]}" if arguments and not arguments[0].startswith("-") else ""
        name = f"ouro{first}" if error.ctx is None else error.ctx.command_path
        text = " ".join(error.format_message().split()).removesuffix(".")
        # A misplaced URL may have a password.
        text = re.sub(r"(?<=://).*(?=@)|(?<=password=)[^&\s]+", "...", text)
        if not text:
            # A group without its command has printed its help.
            return 2
        for machinery in ("Value error, ", "Input "):
            text = text.replace(machinery, "")
        return refuse(f"{name}: {text[:1].lower()}{text[1:]}; {name} --help shows what it takes")
    except typer.Abort:
        return 130
    if not arguments:
        return 2
    return code if isinstance(code, int) else 0


def _tell_version(is_asked: bool) -> None:
    if is_asked:
        print(f"OuroDB {__version__}")
        raise typer.Exit


@application.callback()
def ouro(
    version: Annotated[
        bool, typer.Option("--version", callback=_tell_version, is_eager=True, help="Show the version.")
    ] = False,
    user: Annotated[
        str | None, typer.Option(metavar="NAME", help="User to log in as (or OURO_USER).")
    ] = None,
    password: Annotated[
        str | None,
        typer.Option(metavar="TEXT", help="Password, or @FILE (or OURO_PASSWORD); prompts if missing."),
    ] = None,
    tls_ca: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="CA certificate that signed the nodes' certificates; turns on TLS (or OURO_TLS_CA).",
        ),
    ] = None,
    tls_cert: Annotated[
        str | None, typer.Option(metavar="FILE", help="Client certificate, if the nodes require one.")
    ] = None,
    tls_key: Annotated[
        str | None, typer.Option(metavar="FILE", help="Key of --tls-cert, if it isn't in the same file.")
    ] = None,
) -> None:
    """OuroDB, a distributed database that speaks PostgreSQL and CQL."""

    try:
        current.say(user, password, tls_ca, tls_cert, tls_key)
    except OSError as error:
        raise typer.BadParameter(f"can't read the password: {error.strerror}") from None


@application.command(
    context_settings={"ignore_unknown_options": True, "allow_extra_args": True}, add_help_option=False
)
def serve(context: typer.Context) -> int:
    """Start a node and run it in the foreground; without options, one for each core."""
    from ourodb.cli.serve import serve as run_node

    return run_node(context.args)


Yes = Annotated[
    bool, typer.Option("--yes", "-y", help="Download PostgreSQL without asking, if it is missing.")
]


@application.command()
def demo(
    postgres: Annotated[
        bool, typer.Option("--postgres", help="Use PostgreSQL and psql instead of CQL.")
    ] = False,
    yes: Yes = False,
) -> int:
    """Try OuroDB on a temporary cluster, with a sample shop and a guided tour."""
    from ourodb.cli.demo.run import demo as run_demo

    return run_demo(postgres=postgres, yes=yes)


Folder = Annotated[str, typer.Option(metavar="DIR", help="Directory of the local cluster.")]


@application.command()
def up(
    serve_options: Annotated[
        list[str] | None,
        typer.Argument(metavar="[-- OPTION...]", help="Options for every node's `ouro serve`, after --."),
    ] = None,
    nodes: Annotated[int | None, typer.Option(help="Number of nodes.", show_default="3")] = None,
    data: Folder = "ouro-ring",
    dcs: Annotated[
        int | None, typer.Option(help="Data centres to spread the nodes over.", show_default="1")
    ] = None,
    racks: Annotated[int | None, typer.Option(help="Racks in each data centre.", show_default="1")] = None,
    delay_ms: Annotated[
        int | None,
        typer.Option(
            min=0,
            max=limits.DELAY_MS_MAX,
            metavar="MS",
            help="Simulated round-trip time between data centres.",
            show_default="0",
        ),
    ] = None,
    cql_port: Annotated[int | None, typer.Option(help="Port for CQL clients.", show_default="9042")] = None,
    peer_port: Annotated[int | None, typer.Option(help="Port for other nodes.", show_default="7000")] = None,
    admin_port: Annotated[
        int | None, typer.Option(help="Port of the admin API and metrics.", show_default="7070")
    ] = None,
    postgres: Annotated[
        bool,
        typer.Option("--postgres", help="Also serve PostgreSQL. Restarts any nodes that run without it."),
    ] = False,
    postgres_port: Annotated[
        int | None, typer.Option(help="Port for PostgreSQL clients; implies --postgres.", show_default="5432")
    ] = None,
    postgres_servers: Annotated[
        str | None,
        typer.Option(
            help="The same as --postgres: every node runs a server.",
            metavar="all",
            envvar="OURO_POSTGRES_SERVERS",
            show_envvar=False,
            show_default=False,
        ),
    ] = None,
    tls: Annotated[
        bool,
        typer.Option("--tls", help="Use TLS, with a generated CA: ca.pem in the cluster's directory."),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Let a node that lost the only replica of some rows rejoin without them."
        ),
    ] = False,
    forget: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Remove a saved node option. May be repeated."),
    ] = None,
    yes: Yes = False,
    json: AsJson = False,
) -> int:
    """Start a local cluster in the background, on 127.0.0.1, 127.0.0.2 and so on.

    The cluster's data and options are saved in its directory. Run the command again to restart stopped nodes.
    """
    from ourodb.cli.up import Asked
    from ourodb.cli.up import up as bring_up

    asked = Asked(
        nodes, dcs, racks, cql_port, peer_port, admin_port, tuple(serve_options or ()), tls, force, delay_ms
    )
    asked = replace(
        asked,
        postgres=postgres or bool(postgres_servers),
        postgres_servers=postgres_servers or "",
        postgres_port=postgres_port,
        forget=tuple(forget or ()),
        yes=yes,
    )
    return bring_up(Path(data), asked, as_json=json)


@application.command()
def down(
    data: Folder = "ouro-ring",
    node: Annotated[
        str | None, typer.Option(metavar="N", help="Only this node, by number or directory.")
    ] = None,
    kill: Annotated[bool, typer.Option("--kill", help="Stop at once, with SIGKILL.")] = False,
    json: AsJson = False,
) -> int:
    """Stop a cluster that `ouro up` started, or one of its nodes."""
    from ourodb.cli.up import down as bring_down

    return bring_down(Path(data), kill=kill, node=node, as_json=json)


application.command("start", help="The same as up.")(up)
application.command("stop", help="The same as down.")(down)
application.command()(install_postgres)
application.command()(servers)
application.command()(storage)
application.command()(handover)
application.command()(init)
application.command()(ok_to_stop)


@application.command()
def logs(
    node: Annotated[str | None, typer.Argument(help="Only this node, by number or directory.")] = None,
    lines: Annotated[int, typer.Option("--lines", "-n", min=0, metavar="N", help="The last N lines.")] = 20,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Follow until Ctrl-C.")] = False,
    data: Folder = "ouro-ring",
) -> int:
    """Show the logs of the nodes that `ouro up` started."""
    from ourodb.cli.logs import logs as show

    return show(Path(data), node, count=lines, follow=follow)


@application.command()
def shell(
    address: Annotated[
        str | None,
        typer.Argument(metavar="[HOST[:PORT]]", help="Node to connect to.", show_default=HERE.format(9042)),
    ] = None,
    port: Annotated[int | None, typer.Argument(min=1, max=65535, help="CQL port of the node.")] = None,
    execute: Annotated[
        list[str] | None,
        typer.Option("--execute", "-e", "-c", metavar="CQL", help="Run this and exit. May be repeated."),
    ] = None,
    file: Annotated[
        list[str] | None,
        typer.Option("--file", "-f", metavar="FILE", help="Run this file and exit; - is standard input."),
    ] = None,
    keyspace: Annotated[
        str, typer.Option("--keyspace", "-k", "-d", metavar="NAME", help="Default keyspace for table names.")
    ] = "",
    format: Annotated[
        Literal["table", "json", "csv"], typer.Option(help="Output: a table, a JSON object per line, or CSV.")
    ] = "table",
    json: Annotated[bool, typer.Option("--json", help="The same as --format json.")] = False,
    spreadsheet: Annotated[
        bool,
        typer.Option(
            "--spreadsheet",
            help="With --format csv: put an apostrophe before each value, so that a spreadsheet takes it as text"
            " and neither evaluates formulas (=1+1) nor changes numbers (007, long ones) and dates. The"
            " apostrophe is visible; a program that reads the file must remove the first character of each"
            " cell that isn't empty.",
        ),
    ] = False,
    encoding: Annotated[
        str, typer.Option(help="Encoding of input files.", show_default="by byte order mark, else UTF-8")
    ] = "",
    timeout: Annotated[float, typer.Option(help="Seconds to wait for an answer.")] = 60.0,
    data: Data = None,
) -> int:
    """Run CQL: at a prompt, or from -e, -f or standard input."""
    from ourodb.cli.shell.addresses import clients_ports
    from ourodb.cli.shell.run import shell as run_shell
    from ourodb.cli.shell.session import Session
    from ourodb.cli.shell.shell import SPREADSHEET

    form = "json" if json else format
    if spreadsheet and form != "csv":
        raise typer.BadParameter("it goes with --format csv", param_hint="--spreadsheet")
    if address is not None and port is not None:
        if with_port(address, port) == address:
            raise typer.BadParameter(f"'{address}' is no host without a port", param_hint="HOST")
        address = with_port(address, port)
    try:
        addresses = clients_ports(address, data)
    except AdminError as error:
        return refuse(f"ouro shell: {error}")
    connect = partial(Session, addresses, keyspace, timeout)
    return run_shell(connect, execute or (), file or (), SPREADSHEET if spreadsheet else form, encoding)


@application.command(context_settings={"ignore_unknown_options": True})
def psql(
    arguments: Annotated[
        list[str] | None,
        typer.Argument(metavar="ARGUMENT", help="Arguments for psql, such as -d shop -U ann -c 'SELECT 1'."),
    ] = None,
    admin: Admin = None,
    data: Data = None,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes", help="Don't ask before downloading PostgreSQL or enabling it in a local cluster."
        ),
    ] = False,
) -> int:
    """Connect to the cluster's PostgreSQL with psql."""
    from ourodb.cli.psql import psql as run_psql

    return run_psql(arguments or (), admin, data, yes=yes)


application.command()(status)
application.command(context_settings={"ignore_unknown_options": True})(ring)
for command in (
    tables,
    ranges,
    lead,
    move,
    split,
    merge,
    gossip,
    decommission,
    remove,
    cancel,
    heal,
    repair,
    rebalance,
    operations,
    upgrade,
    clock,
):
    application.command()(command)

metadata_commands = typer.Typer(callback=metadata)
metadata_commands.command()(recover)
application.add_typer(metadata_commands, name="metadata", invoke_without_command=True)

view_commands = typer.Typer(help="Check materialized views and indexes.", no_args_is_help=True)
view_commands.command()(verify)
application.add_typer(view_commands, name="views")

user_commands = typer.Typer(
    help="Manage the users who may log in to the admin port and to CQL.", no_args_is_help=True
)
user_commands.command()(add)
application.add_typer(user_commands, name="user")


@application.command()
def certificates(
    machines: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[HOST[,HOST]...]...", help="For each machine, its names and addresses, comma-separated."
        ),
    ] = None,
    client: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Also create a client certificate for this name. May be repeated."),
    ] = None,
    out: Annotated[
        str, typer.Option(metavar="DIR", help="Directory for the certificates and the CA.")
    ] = "ouro-tls",
    days: Annotated[int, typer.Option(min=1, max=3650, help="Validity of the certificates, in days.")] = 825,
) -> int:
    """Create a certificate authority and TLS certificates. Run it again to add or renew certificates."""
    from ourodb.cli.certificates import certificates as make

    return make(machines or (), client or (), out, days)


Workload = Literal[
    "kv",
    "wide",
    "range",
    "transfer",
    "condition",
    "append",
    "batch",
    "scan",
    "counter",
    "unprepared",
    "web",
    "tpcc",
]
_POSTGRES_PANEL, _CQL_PANEL = "For web and tpcc", "For CQL"
_of_postgres = partial(typer.Option, rich_help_panel=_POSTGRES_PANEL)
_of_cql = partial(typer.Option, rich_help_panel=_CQL_PANEL)


@application.command()
def bench(
    context: typer.Context,
    workload: Annotated[
        Workload,
        typer.Argument(
            help="For PostgreSQL, web: a site's queries, 93 % reads. tpcc: the transactions of TPC-C."
            " For CQL, kv: rows by key. wide: rows of wide partitions. range: slices of wide partitions."
            " transfer: money between two accounts, in transactions. condition: UPDATE ... IF."
            " append: new rows at the end of partitions. batch: ten of them in a BATCH."
            " scan: the whole table, in pages."
            " counter: additions to counters. unprepared: kv with literals."
        ),
    ] = "kv",
    url: Annotated[
        str | None,
        _of_postgres(
            help="Any PostgreSQL, as postgresql://USER@HOST,.../DATABASE. Clients are spread over its hosts.",
            show_default="this machine's cluster",
        ),
    ] = None,
    clients: Annotated[int, _of_postgres(min=1, help="Connections of all processes together.")] = 16,
    scale: Annotated[float, _of_postgres(help="Factor for the sizes of the tables.")] = 1.0,
    warehouses: Annotated[int, _of_postgres(min=1, help="Warehouses of tpcc.")] = 16,
    hosts: Annotated[
        str | None,
        _of_cql(
            help="Servers, as host[:port],... Connections are spread over them.",
            show_default=HERE.format(9042),
        ),
    ] = None,
    data: Data = None,
    keys: Annotated[int, _of_cql(help="Number of rows in the table.")] = 100_000,
    distribution: Annotated[
        Literal["uniform", "zipf"], _of_cql(help="Distribution of the requested keys.")
    ] = "uniform",
    zipf_exponent: Annotated[float, _of_cql(help="Skew of --distribution zipf.")] = 0.99,
    rows_per_partition: Annotated[int, _of_cql(help="Rows of a wide partition.")] = 1_000,
    slice_rows: Annotated[int, _of_cql("--slice", help="Rows that a range read returns.")] = 100,
    page_size: Annotated[int, _of_cql(help="Rows in a page of a scan.")] = 5_000,
    apart: Annotated[int, _of_cql(help="Transfers go from account n to account n + this.")] = 1,
    row_size: Annotated[int, _of_cql(help="Total size of a row's value columns, in bytes.")] = 128,
    columns: Annotated[int, _of_cql(help="Number of value columns.")] = 1,
    reads: Annotated[float, _of_cql(help="Share of requests that read, 0 to 1.")] = 0.5,
    rate: Annotated[float, typer.Option(help="Total requests per second; 0 for no limit.")] = 0.0,
    duration: Annotated[
        float | None, typer.Option(help="Seconds to measure; 30, unless --operations says when to stop.")
    ] = None,
    operations: Annotated[int, typer.Option(help="Requests to measure; 0: until the duration is over.")] = 0,
    warm_up: Annotated[float, typer.Option(help="Seconds before the measurement that aren't counted.")] = 5.0,
    preload: Annotated[bool, _of_cql(help="Insert every key once before measuring.")] = True,
    processes: Annotated[
        int | None,
        typer.Option(
            help="Client processes; one keeps a core busy.", show_default="1; for web and tpcc, one a core"
        ),
    ] = None,
    connections: Annotated[int, _of_cql(help="Connections of each process.")] = 4,
    in_flight: Annotated[int, _of_cql(help="Requests in flight on each connection.")] = 128,
    follow_leaders: Annotated[
        bool,
        _of_cql("--follow-leaders", help="Send requests to the leaders, as Scylla's drivers do."),
    ] = False,
    follow_tokens: Annotated[
        bool,
        _of_cql("--follow-tokens", help="Discover all nodes, and send each request to a replica."),
    ] = False,
    protocol: Annotated[int, _of_cql(help="Version of the native protocol: 3, 4 or 5.")] = 5,
    compression: Annotated[Literal["none", "lz4"], _of_cql(help="Compression of the connection.")] = "none",
    consistency: Annotated[str, _of_cql(help="Consistency level of all requests.")] = "ONE",
    keyspace: Annotated[str, _of_cql(help="Keyspace to use; created if it is missing.")] = "ouro_bench",
    replication: Annotated[
        str,
        _of_cql(help="Replication of a new keyspace: a factor, or the whole map of CREATE KEYSPACE."),
    ] = "1",
    drop: Annotated[bool, _of_cql("--drop", help="Drop the keyspace first.")] = False,
    verify: Annotated[
        bool, typer.Option("--verify", help="Check that reads return what was written.")
    ] = False,
    user: Annotated[str, typer.Option(help="User, if the server requires a login.")] = "",
    password: Annotated[str, typer.Option(envvar="OURO_BENCH_PASSWORD", help="The user's password.")] = "",
    seed: Annotated[int, typer.Option(help="Random seed for keys and values.")] = 1,
    timeout: Annotated[
        float | None,
        typer.Option(
            help="Seconds without any answer after which to give up.", show_default="10; for web and tpcc, 60"
        ),
    ] = None,
    json: Annotated[str, typer.Option(help="File for the report as JSON; - for standard output.")] = "",
    quiet: Annotated[bool, typer.Option("--quiet", help="Show no progress.")] = False,
) -> int:
    """Put load on any PostgreSQL or CQL server, and measure throughput and latency.

    web and tpcc create a schema of their own, check the answers, and drop the schema at the end.
    """
    from ourodb.base.installer import how_to_install
    from ourodb.base.machine import usable_cores
    from ourodb.cli.bench.command import bench as run_bench
    from ourodb.cli.bench.command import parse_replication
    from ourodb.cli.bench.options import BenchError, Options
    from ourodb.cli.shell.addresses import servers
    from ourodb.client.connection import ClientError

    is_postgres = workload in ("web", "tpcc")
    foreign_panel = _CQL_PANEL if is_postgres else _POSTGRES_PANEL
    for option in context.command.params:
        is_foreign = getattr(option, "rich_help_panel", "") == foreign_panel or (workload, option.name) == (
            "web",
            "warehouses",
        )
        if is_foreign and context.params[str(option.name)] != option.default:
            advice = "it takes --url, --clients and --scale" if is_postgres else "choose web or tpcc"
            return refuse(f"ouro bench: {option.opts[0]} doesn't apply to the workload {workload}; {advice}")
    # Most options are fields of the same name.
    alike = {one.name: context.params[one.name] for one in fields(Options) if one.name in context.params}
    options = replace(
        Options(**alike),
        processes=(usable_cores() if is_postgres else 1) if processes is None else processes,
        duration_s=(0.0 if operations else 30.0) if duration is None else duration,
        warm_up_s=warm_up,
        timeout_s=(60.0 if is_postgres else 10.0) if timeout is None else timeout,
    )
    if is_postgres:
        if find_spec("psycopg2") is None:
            return refuse(f"ouro bench: {workload} needs psycopg2: run {how_to_install('import')}")
        from ourodb.cli.bench.postgres.command import bench as run_on_postgres

        before = context.find_root().params
        options = replace(
            options,
            processes=min(options.processes, clients),
            user=user or before["user"] or "",
            password=password or before["password"] or (current.password if before["user"] else ""),
        )
        return run_on_postgres(
            options,
            url=url,
            data=data,
            clients=clients,
            scale=scale,
            warehouses=warehouses,
            json_file=json,
            quiet=quiet,
        )
    try:
        asked = servers(hosts, data)
        options = replace(
            options,
            hosts=asked,
            page_rows=page_size,
            row_bytes=row_size,
            consistency=consistency.upper(),
            replication=parse_replication(replication),
            user=user or current.user,
            password=password or current.password,
            trust=current.trust_at(asked[0]) if asked else current.trust,
        )
        options.check()
    except (BenchError, ClientError, AdminError) as error:
        return refuse(f"ouro bench: {error}")
    return run_bench(options, json, quiet)


application.command()(follow)
application.command()(snapshot)
application.command()(snapshots)
application.add_typer(backup_commands, name="backup")
for job in JOBS:
    application.command(hidden=True)(job)
application.command()(restore)
application.command()(promote)
application.command("import")(import_)
application.command()(export)
