"""A node's configuration: gathered from four places, checked once, then immutable.

Precedence, strongest first: command line, environment (``OURO_<NAME>``), TOML file, default. Every option exists in all
of them under the same name: ``--cql-port``, ``OURO_CQL_PORT``, ``cql-port = 9042`` (``cql_port`` is read as well). An
unknown key, a value of the wrong type or out of bounds raises ``ConfigurationProblem`` with one line that names its
source, because a node that guesses what its operator meant loses data.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any

from ourodb.base import limits
from ourodb.base.addresses import host_and_port
from ourodb.errors import ConfigurationProblem

ENVIRONMENT_PREFIX = "OURO_"
CORES_VARIABLE = f"{ENVIRONMENT_PREFIX}CORES_COMMAND"
"""Holds the command line of ``ouro serve --cores``, which its processes quote in messages to the operator."""
OTHERS_VARIABLES = (
    *(
        f"{ENVIRONMENT_PREFIX}{name}"
        for name in ("CONFIG", "USER", "PASSWORD", "BENCH_", "SHELL_HISTORY", "COMPILE")
    ),
    CORES_VARIABLE,
)
"""Environment variables with our prefix that aren't node options."""
SMALL_VARIABLE = "OURODB_SMALL"
"""Unless empty, a node's default sizes don't grow with the machine."""
CONFIG_FILE_BYTES_MAX = 1 << 20
NO_SINGLE_SERVER = (
    "every node with --postgres runs a server. To send all clients to one, name it first in the URL, without"
    " load_balance_hosts"
)
"""The answer to any request for a cluster with one PostgreSQL server."""
DEFAULT_DATA = "ouro-data"
DEFAULT_PEER_PORT = 7000
DEFAULT_POSTGRES_PORT = 5432
HOST_NAME = re.compile(r"[^\s:/?#@*\[\]]+")


def _option(
    default: object,
    help_text: str,
    *,
    choices: tuple[str, ...] = (),
    least: int = 0,
    most: int = 2**31,
    hidden: bool = False,
    alone: str | None = None,
) -> Any:
    """Declare an option. A text may be empty only if its default is.

    Args:
        alone: its value when the command line gives the bare flag; None: a value is required.
    """
    about = {"help": help_text, "choices": choices, "least": least, "most": most}
    return field(default=default, metadata={**about, "hidden": hidden, "alone": alone})


@dataclass(frozen=True, slots=True)
class Config:
    """What ``ouro serve`` runs with. The metadata of each field is its help text and bounds."""

    listen: str = _option("127.0.0.1", "Address to listen on.")
    cql_port: int = _option(9042, "Port for CQL clients; 0 takes any free one.", most=65535)
    peer_port: int = _option(DEFAULT_PEER_PORT, "Port for traffic between nodes.", most=65535)
    admin_port: int = _option(7070, "Port of the admin API and metrics; 0 takes any free one.", most=65535)
    admin_host_name: str = _option(
        "",
        "Host names that the admin port accepts, comma-separated, besides IP addresses, localhost, the"
        " machine's own name and those of --listen and --advertise. It refuses others, because web pages"
        " could use them.",
    )
    data: str = _option(DEFAULT_DATA, "Data directory of this node.")
    advertise: str = _option(
        "", "Address at which other nodes and clients reach this one; --listen if not given."
    )
    join: str = _option("", "Seed nodes of the cluster to join, as host or host:peer-port, comma-separated.")
    bootstrap: str = _option(
        "off",
        "Create a new cluster only if all seeds in --join are running and empty, so that every node can"
        " have the same options. A new node waits for its seeds indefinitely.",
        choices=("off", "on"),
    )
    replace: int | str = _option(
        0,
        "Dead machine that this one replaces, with all its processes: its host name, its address, or the number"
        " of one of its nodes; 0 for none.",
    )
    take_back: str = _option(
        "off",
        "If the data directory is empty, replace the dead machine that had this address, as --replace would."
        " Leave it off if the disk may be unmounted at startup.",
        choices=("off", "on"),
    )
    rejoin: str = _option(
        "off",
        "After the cluster has removed this node, hand over its writes, empty its store and join again"
        " through --join. A decommissioned node waits to be stopped, and rejoins at its next start; with"
        " 'later' every node does.",
        choices=("off", "on", "later"),
    )
    force: str = _option(
        "off",
        "Let --replace and --take-back replace a node that held the only replica of some rows. Those rows"
        " are lost for good.",
        choices=("off", "on"),
        alone="on",
    )
    upgrade: str = _option(
        "finish",
        "When all nodes run this version: 'finish' turns its new features on; 'hold' keeps them off until"
        " ouro upgrade --finish, so that nodes can return to the previous version.",
        choices=("finish", "hold"),
    )
    secret: str = _option(
        "",
        "Shared secret with which nodes authenticate each other; @FILE reads it from a file. Without it, a"
        " new cluster generates one, in the file 'secret' in its data directory.",
    )
    cluster_name: str = _option("OuroDB", "Name of the cluster.")
    dc: str = _option("datacenter1", "Data centre or region of this node.")
    rack: str = _option("rack1", "Rack or availability zone of this node. It can't be changed later.")
    host_id: str = _option(
        "",
        "Name of the machine, by default its host name. A row's replicas are kept on different machines.",
    )
    cores: int = _option(
        1,
        "Number of node processes, on consecutive ports; 0 for one per core. An existing data directory"
        " keeps its number unless you change it. A new one gets all cores by default, but only one if you set"
        " any option other than --data, --durability, --auth, --memory-mb and --log-level.",
        most=limits.CORES_MAX,
    )
    core_addresses: str = _option(
        "",
        "One address of this machine for each process of --cores, comma-separated. All processes then use"
        " the same ports, for drivers that know only one port.",
    )
    num_tokens: int = _option(
        16,
        "Number of tokens of this node. Its share of the data is proportional to it.",
        least=1,
        most=limits.TOKENS_PER_NODE_MAX,
    )
    heal_after: int = _option(
        600,
        "Seconds that a node must be down before the others remove it and give its ranges new replicas; 0"
        " for never.",
        most=limits.HEAL_AFTER_SECONDS_MAX,
    )
    range_mb: int = _option(
        limits.RANGE_BYTES_MAX // limits.MIB,
        "Size in MiB above which a range of a keyspace with leaders is split. Use the same value on all"
        " nodes.",
        least=1,
        most=65_536,
    )
    stream_bytes_per_s: int = _option(
        0,
        "Bytes per second that this node streams from others when it gains ranges; 0 for no limit.",
    )
    repair_every: int = _option(
        86400,
        "Seconds between automatic repairs of ring keyspaces. With 0, they are repaired only by ouro"
        " repair, and after a long outage of a node.",
    )
    gossip_ms: int = _option(1000, "Milliseconds between two rounds of gossip.", least=50, most=60_000)
    durability: str = _option(
        "group",
        "When a write is acknowledged: 'group' after an fsync that concurrent writes share, 'periodic' at once, with"
        " an fsync every --sync-period-ms.",
        choices=("group", "periodic"),
    )
    sync_period_ms: int = _option(
        1000, "Maximum milliseconds between fsyncs with --durability periodic.", least=1, most=3_600_000
    )
    auth: str = _option(
        "off",
        "Authentication on the CQL and admin ports. 'password' requires a login; ouro user add creates the"
        " first user. 'optional' requires none and lets any client create roles, while you secure a running"
        " cluster. The admin port requires a login in any case with --postgres-password, or beyond loopback.",
        choices=("off", "optional", "password"),
    )
    tls_cert: str = _option(
        "", "PEM file with this node's certificate and its chain; turns on TLS for all its ports."
    )
    tls_key: str = _option("", "PEM file with the certificate's key, if it isn't in the --tls-cert file.")
    tls_ca: str = _option(
        "",
        "PEM file with the certificate authorities that verify other nodes and clients.",
    )
    tls: str = _option(
        "required",
        "With --tls-cert, 'required' refuses connections without TLS. 'optional' accepts them, while you"
        " secure a running cluster.",
        choices=("required", "optional"),
    )
    tls_clients: str = _option(
        "any",
        "Which clients and operators may connect: 'certificate' requires a client certificate that"
        " --tls-ca has signed.",
        choices=("any", "certificate"),
    )
    audit: str = _option(
        "changes",
        "What audit.log in the data directory records. 'changes' logs logins, denied requests, and changes"
        " of schema and permissions; 'statements' adds every CQL statement.",
        choices=("off", "changes", "statements"),
    )
    slow_ms: int = _option(
        500, "Log statements that take longer than this many milliseconds; 0 for never.", most=3_600_000
    )
    joins: str = _option(
        "on",
        "Whether this node runs queries that CQL lacks, such as joins, in a separate process.",
        choices=("on", "off"),
    )
    joins_mb: int = _option(
        0,
        "Memory for CQL joins, MiB; a larger join spills to the data directory.",
        least=limits.JOINS_MB_MIN,
        most=1 << 20,
    )
    joins_seconds: int = _option(60, "Timeout of a join, in seconds.", least=1, most=86_400)
    functions: str = _option(
        "off",
        "Whether users can define functions, which run in sandboxed processes.",
        choices=("on", "off"),
    )
    functions_seconds: int = _option(
        1, "Timeout of one call of a user-defined function, in seconds.", most=3_600
    )
    functions_mb: int = _option(
        256,
        "Memory limit of the process that runs one keyspace's user-defined functions, MiB.",
        least=128,
        most=1 << 20,
    )
    postgres: int = _option(
        0,
        "Serve PostgreSQL on this port, or on 5432 if given without a value; 0 for off.",
        most=65535,
        alone=str(DEFAULT_POSTGRES_PORT),
    )
    postgres_servers: str = _option("", "The same as --postgres: every node runs a server.", choices=("all",))
    postgres_password: str = _option(
        "",
        "Password of the role postgres; @FILE reads it from a file. With it, every role needs a password."
        " Required on addresses other than loopback, and with --auth password. Use the same value on all"
        " nodes.",
    )
    postgres_settings: str = _option(
        "",
        "PostgreSQL settings for this node, separated by spaces: 'max_connections=300 work_mem=16MB'. They"
        " override ALTER SYSTEM.",
    )
    postgres_keys: int = _option(
        0,
        "Number of rows and index entries that PostgreSQL's commits keep in memory; larger ones use the disk. By"
        f" default {limits.OPEN_KEYS_PER_MB} per MiB of --memory-mb. Use the same value on all nodes.",
        least=limits.OPEN_KEYS_MIN,
        most=limits.OPEN_KEYS_MAX,
    )
    postgres_bin: str = _option("", "Directory with PostgreSQL 18's programs, if the node doesn't find them.")
    postgres_user: str = _option(
        "",
        "Operating system user for PostgreSQL when the node runs as root. Required with --postgres-password; else"
        " nobody.",
    )
    memory_mb: int = _option(
        0,
        "Total memory for the write buffers and caches of all node processes, MiB; 0 for half of the"
        " machine or container. PostgreSQL, joins, functions and backups need additional memory.",
    )
    processes: int = _option(
        1, "Number of processes that share --memory-mb, if not those of --cores.", least=1, hidden=True
    )
    new_cores: str = _option(
        "",
        "For a new --cores that may replace a dead machine: an id of this start, then all peer addresses.",
        hidden=True,
    )
    prepared_mb: int = _option(0, "Memory for prepared statements, MiB.", least=1, most=1 << 20)
    memtable_mb: int = _option(
        0, "Memtable size: memory for writes that aren't in data files yet, MiB.", least=1, most=65536
    )
    cache_mb: int = _option(
        0, "Block cache size: memory for blocks read from data files, MiB.", least=1, most=1 << 20
    )
    row_cache_mb: int = _option(
        0,
        "Row cache size: memory for rows and slices that were read, MiB.",
        least=limits.FETCHED_BYTES_MAX >> 20,
        most=1 << 20,
    )
    direct_scans: str = _option(
        "on",
        "Whether a compiled node reads RocksDB's data files itself for long scans of PostgreSQL's tables. With off,"
        " all reads go through RocksDB, which is slower.",
        choices=("on", "off"),
    )
    hint_window: int = _option(
        limits.HINT_WINDOW_S,
        "Seconds for which hints are kept for a node that is down. Use the same value on all nodes."
        " Tombstones are kept longer than this.",
        least=limits.HINT_WINDOW_S_MIN,
        most=30 * 86_400,
    )
    cdc_retention: int = _option(
        limits.CDC_RETENTION_S,
        "Seconds for which the changes of a table WITH cdc = true are kept. A follower that was away for"
        " longer gets the whole table again.",
        least=limits.CDC_RETENTION_S_MIN,
        most=365 * 86_400,
    )
    cdc_disk_percent: int = _option(
        limits.CDC_DISK_PERCENT,
        "Percentage of free disk space that kept changes may use. Above it, the oldest are dropped early.",
        least=1,
        most=90,
    )
    tombstone_warn: int = _option(
        limits.TOMBSTONES_WARN,
        "Warn the client when a read meets more than this many tombstones in one partition.",
        least=1,
    )
    tombstone_fail: int = _option(
        limits.TOMBSTONES_FAIL,
        "Fail a read that meets more than this many tombstones in one partition.",
        least=1,
    )
    tables_measured: int = _option(
        200,
        "Number of tables that get their own request metrics; all others are counted together.",
        most=limits.TABLES_MEASURED_MAX,
    )
    log_level: str = _option(
        "info", "Lowest level that is logged.", choices=("debug", "info", "warning", "error")
    )
    log_format: str = _option("text", "Format of log lines.", choices=("text", "json"))
    founder: str = _option(
        "off",
        "Whether this node may found a cluster without ouro init; ouro up and --cores set it.",
        choices=("off", "on"),
        hidden=True,
    )
    delay_ms: int = _option(
        0,
        "Milliseconds that are added to a round trip between data centres; ouro up sets it.",
        most=limits.DELAY_MS_MAX,
        hidden=True,
    )
    faults: str = _option(
        "off",
        "Whether the admin API lets tests cut this node off from others.",
        choices=("off", "on"),
        hidden=True,
    )

    @property
    def data_path(self) -> Path:
        return expanded(self.data)

    def settings(self) -> dict[str, str]:
        """Return all options as clients may see them: secrets are masked."""
        hidden = {"secret": "***", "postgres_password": "***"}
        return {name: hidden.get(name, str(value)) for name, value in asdict(self).items()}

    def chosen(self) -> dict[str, str]:
        """The options that differ from their defaults, with absolute paths, and without the secret."""
        found = {name: str(value) for name, value in asdict(self).items() if value != OPTIONS[name].default}
        found.pop("secret", None)
        if password := self.postgres_password:
            file = expanded(password[1:]).absolute() if password.startswith("@") else "FILE"
            found["postgres_password"] = f"@{file}"
        paths = [name for name in ("data", "tls_cert", "tls_key", "tls_ca", "postgres_bin") if name in found]
        return found | {name: str(expanded(found[name]).absolute()) for name in paths}

    @property
    def admin_host_names(self) -> list[str]:
        """The names in ``admin_host_name``.

        Raises:
            ConfigurationProblem: one of them isn't a host name.
        """
        names = [name for part in self.admin_host_name.split(",") if (name := part.strip())]
        for name in names:
            if not HOST_NAME.fullmatch(name):
                raise ConfigurationProblem(
                    f"--admin-host-name: '{name}' isn't the name of a host, without a port"
                )
        return names

    @property
    def addresses_of_cores(self) -> list[str]:
        """The addresses in ``core_addresses``, one per process; empty if the processes share an address.

        Raises:
            ConfigurationProblem: the number of distinct addresses differs from ``cores``.
        """
        addresses = [
            address for part in self.core_addresses.split(",") if (address := part.strip().strip("[]"))
        ]
        if addresses and len(set(addresses)) != self.cores:
            raise ConfigurationProblem(
                f"--core-addresses: --cores {self.cores} takes as many different addresses, not {len(set(addresses))}"
            )
        return addresses

    @property
    def start_of_new_cores(self) -> tuple[str, tuple[tuple[str, int], ...]]:
        """The id and the addresses in ``new_cores``, which the supervisor has written."""
        start, *peers = self.new_cores.split(",")
        return start, tuple(host_and_port(peer, DEFAULT_PEER_PORT) for peer in peers)

    @property
    def seeds(self) -> list[tuple[str, int]]:
        """The peer addresses in ``join``.

        Raises:
            ConfigurationProblem: one of them isn't host or host:port.
        """
        parts = filter(None, (part.strip() for part in self.join.split(",")))
        try:
            return [host_and_port(part, DEFAULT_PEER_PORT) for part in parts]
        except ValueError as error:
            raise ConfigurationProblem(f"--join: '{error}' isn't host or host:port") from None


def expanded(path: str | Path) -> Path:
    """Expand ~ and ~name as a shell does: a path with an unknown user name stays unchanged."""
    try:
        return Path(path).expanduser()
    except RuntimeError:
        return Path(path)


OPTIONS = {option.name: option for option in fields(Config)}


def load(
    arguments: Mapping[str, object | None],
    environment: Mapping[str, str],
    file: str | None = None,
    make: Callable[..., Config] = Config,
) -> Config:
    """The configuration that the given sources add up to.

    Args:
        arguments: options from the command line by field name; None where one wasn't given.
        environment: the process's environment.
        file: path of the TOML file; None for none (``OURO_CONFIG`` counts as well).
        make: is called with the options that the sources set, and supplies the others.
    Raises:
        ConfigurationProblem: an option is unknown, of the wrong type or out of bounds, or lacks another one, or the
            file can't be read.
    """
    values: dict[str, object] = {}
    path = file or environment.get(f"{ENVIRONMENT_PREFIX}CONFIG")
    if path:
        values.update(_from_file(path))
    values.update(_from_environment(environment))
    for name, argument in arguments.items():
        if argument is not None:
            values[name] = _checked(name, argument, f"--{name.replace('_', '-')}")
    if values.get("postgres") == 0:
        values.pop("postgres_servers", None)
    elif "postgres_servers" in values:
        values.setdefault("postgres", DEFAULT_POSTGRES_PORT)
    config = make(**values)
    if config.bootstrap == "on" and len(set(config.seeds)) < 2:
        raise ConfigurationProblem(
            "--bootstrap on takes --join with two nodes or more, each by its own name; a single node needs neither"
        )
    if config.replace and not config.join:
        raise ConfigurationProblem(
            f"--replace {config.replace} takes --join, with another node of its cluster; alone, this node would found a"
            " new one"
        )
    return config


def _from_file(path: str) -> dict[str, object]:
    try:
        text = expanded(path).read_bytes()
    except OSError as error:
        raise ConfigurationProblem(f"can't read the configuration {path}: {error.strerror}") from error
    if len(text) > CONFIG_FILE_BYTES_MAX:
        raise ConfigurationProblem(f"the configuration {path} has more than {CONFIG_FILE_BYTES_MAX} bytes")
    try:
        parsed = tomllib.loads(text.decode())
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ConfigurationProblem(f"the configuration {path} isn't valid TOML: {error}") from error
    values: dict[str, object] = {}
    for key, value in parsed.items():
        name = key.replace("-", "_")
        if name not in OPTIONS:
            raise ConfigurationProblem(f"unknown key '{key}' in {path}; known keys: {_known()}")
        values[name] = _checked(name, value, f"{key} in {path}")
    return values


def _from_environment(environment: Mapping[str, str]) -> dict[str, object]:
    values: dict[str, object] = {}
    for variable, text in environment.items():
        if not variable.startswith(ENVIRONMENT_PREFIX) or variable.startswith(OTHERS_VARIABLES):
            continue
        name = variable[len(ENVIRONMENT_PREFIX) :].lower()
        if name not in OPTIONS:
            raise ConfigurationProblem(f"unknown environment variable {variable}; known options: {_known()}")
        values[name] = _checked(name, text, variable)
    return values


def _checked(name: str, value: object, source: str) -> object:
    """The value in the option's own type, or a ConfigurationProblem that names the source."""
    option = OPTIONS[name]
    is_name = isinstance(value, str) and not value.lstrip("+-").strip().isdecimal() and bool(value)
    if option.type == "int" or (option.type == "int | str" and not is_name):
        if isinstance(value, str):
            try:
                value = int(value)
            except ValueError:
                raise ConfigurationProblem(f"{source}: expected a whole number, got '{value}'") from None
        if not isinstance(value, int) or isinstance(value, bool):
            raise ConfigurationProblem(f"{source}: expected a whole number, got {value!r}")
        least, most = option.metadata["least"], option.metadata["most"]
        if not least <= value <= most:
            raise ConfigurationProblem(f"{source}: {value} is not between {least} and {most}")
        return value
    if not isinstance(value, str):
        raise ConfigurationProblem(f"{source}: expected a string, got {value!r}")
    if (name, value) == ("postgres_servers", "one"):
        raise ConfigurationProblem(f"{source}: {NO_SINGLE_SERVER}; drop this option")
    choices = option.metadata["choices"]
    if choices and value not in choices:
        raise ConfigurationProblem(f"{source}: '{value}' is none of {', '.join(choices)}")
    if not value and option.default:
        raise ConfigurationProblem(f"{source}: must not be empty")
    return value


def _known() -> str:
    return ", ".join(
        name.replace("_", "-") for name, option in OPTIONS.items() if not option.metadata["hidden"]
    )
