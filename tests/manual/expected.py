"""What shows that a command has done what its page says, and which commands can't be typed in a test.

An entry is about the one command of its page that is its key, or else has the key's words in it; the command's comment
counts. A command without an entry has to end with 0, and to print what its transcript shows.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.manual.pages import ON_POSTGRESQL, ROOT, THREE_MACHINES, Command, commands, rows, simple_commands

from ourodb.cli.core_count import count_for

PROGRAMS = [
    *"ouro cat cp cqlsh curl date echo export grep ls mkdir mv openssl printf psql rm sed".split(),
    *"pg_dump pg_restore pgbench pgbouncer sleep wait".split(),
    "make all",
    "make install",
    "python app.py",
    "python pay.py",
    "pytest test_orders.py",
    "kill $!",
    "python -c",
    "python demo/shop.py",
    "python -m ourodb.sim",
]
"""What the test types without being told to."""


@dataclass(frozen=True, slots=True)
class Shows:
    """A command of the test's own, typed until it prints what all patterns find."""

    text: str
    patterns: Sequence[str]


@dataclass(frozen=True, slots=True)
class Interrupts:
    """Ctrl-C for the ``ouro serve`` that has these words in its command."""

    words: str


@dataclass(frozen=True, slots=True)
class Does:
    """What a command does.

    Attributes:
        says: a pattern for what it prints; ``.`` takes the end of a line, too, and ``^`` and ``$`` are of lines.
        code: its exit code.
        answers: what the reader types when it asks.
        before: commands that bring about what the page supposes, a lost disk say. What a reader has to type stands
            in the page, not here.
        after: commands that show what it did.
        values: for placeholders, such as NODE.
        has_ring: for a row of a table, whether it begins with the README's ring or with an empty folder.
        varies: for a block of SQL, whether the numbers in its output may differ from the page's.
    """

    says: str = ""
    code: int = 0
    answers: tuple[str, ...] = ()
    before: tuple[str | Shows | Interrupts, ...] = ()
    after: tuple[str | Shows, ...] = ()
    values: dict[str, str] = field(default_factory=dict)
    has_ring: bool = True
    varies: bool = False


@dataclass(frozen=True, slots=True)
class NotTyped:
    """A command that a test can't type.

    Attributes:
        instead: the test (``FILE::NAME``) or target of make that comes nearest.
    """

    why: str
    instead: str


def cql(statement: str, host: str = "") -> str:
    return f"ouro shell {host} --json -e {shlex.quote(statement)}"


def finds(statement: str, *patterns: str) -> Shows:
    return Shows(cql(statement), patterns)


def up(count: int, of: int, host: str = "127.0.0.1") -> Shows:
    """So many members are up, as one node sees it."""
    patterns = (f"^ouro_members_up {count}.0$", f"^ouro_members {of}.0$")
    return Shows(f"curl -s {host}:7070/metrics | grep ^ouro_members", patterns)


def sessions(condition: str) -> Shows:
    """One session of PostgreSQL meets the condition."""
    return Shows(f'ouro psql -Atc "SELECT count(*) FROM pg_stat_activity WHERE {condition}"', ["^1$"])


ALL_READY = (
    Shows("curl -s '127.0.0.[1-3]:7070/ready?strict'", ["true.*true.*true"]),
    Shows("ouro ok-to-stop 3", ["It is safe"]),
)
STATUS_OF_SERVICE = "ouro status --data /var/lib/ourodb/data"
CORES = count_for(Path(__file__).with_name("missing"))
PASSWORD = "known-to-ann"
ORDER = finds("SELECT sum FROM shop.orders WHERE who = 7", "12.50")
PAID = finds("SELECT name, cents FROM bank.accounts", '"Amy", "cents": 750', '"Zoe", "cents": 250')
NO_NODE = Shows("curl -s 127.0.0.1:7070/ready; echo $?", ["^7$"])
ELECTED = Shows("ouro metadata --json", [r'"leader": [1-9]'])
"""Nodes that start anew elect a leader within seconds. ``ouro up`` doesn't wait for that, and a change of schema or
users waits less long than two elections take."""
NODES_2_AND_3_DIE = (
    # A new ring has one voter at first, and node 1 leads for a moment after it has lost its majority.
    Shows("ouro metadata --json", [r'"voters": \[1, 2, 3\]']),
    "ouro down --node 2 --kill",
    "ouro down --node 3 --kill",
    up(1, 3),
    Shows("ouro metadata --json", ['"leader": 0']),
)
NODE_4_JOINS = ("ouro up --nodes 4", Shows("ouro operations", [r"join +4 [^\n]* done"]))
NODE_3_OF_4_DIES = (*NODE_4_JOINS, "ouro down --node 3 --kill", up(3, 4))
MACHINE_3_LOSES_ITS_DISK = (
    "rm -rf d1 d2 d3",
    "ouro init --data d1",
    "ouro serve --data d1 --listen 10.0.0.1",
    "cp d1/secret secret",
    "ouro serve --data d2 --listen 10.0.0.2 --secret @secret --join 10.0.0.1",
    "ouro serve --data d3 --listen 10.0.0.3 --secret @secret --join 10.0.0.1",
    up(3, 3, "10.0.0.1"),
    Interrupts("--data d3"),
    "rm -r d3",
    up(2, 3, "10.0.0.1"),
)
A_NODE_STANDS_IN_FOR_CASSANDRA = (
    "ouro init --data cassandra",
    "ouro serve --data cassandra --listen 10.0.0.9",
    cql(
        "CREATE KEYSPACE store WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 1};"
        "CREATE TABLE store.items (id int PRIMARY KEY, name text);"
        "INSERT INTO store.items (id, name) VALUES (1, 'lamp')",
        "10.0.0.9",
    ),
)
A_SHOP_IN_USE = cql(
    "CREATE TABLE shop.queue (day int, job int, PRIMARY KEY (day, job));"
    "INSERT INTO shop.queue (day, job) VALUES (1, 1);"
    "DELETE FROM shop.queue WHERE day = 1 AND job = 2;"
    "CREATE TABLE shop.sessions (id int PRIMARY KEY) WITH default_time_to_live = 3600;"
    "INSERT INTO shop.sessions (id) VALUES (1)"
)
SOME_SALES_HAVE_GONE_BACK = Shows(
    # Only the shop on OuroDB writes times without microseconds.
    "psql -h 127.0.0.1 -p 5544 -U postgres market -Atc"
    " \"SELECT count(*) > 20 FROM orders WHERE id > 3000 AND placed = date_trunc('milliseconds', placed)\"",
    ["^t$"],
)

INSTALLS = NotTyped("it takes a package registry", "make tests-compiled")
NEWCOMER = NotTyped(
    "it takes a package registry", "tests/deploy/test_newcomer.py::test_the_demo_and_the_readme_run"
)
NO_POSTGRES = "the pages' ring has no PostgreSQL"
FETCHES = "it may fetch PostgreSQL"
AT_PSQL = NotTyped(FETCHES, "tests/postgres/test_psql.py::test_the_tour_answers_after_the_kill")
ON_ITS_OWN_CLUSTER = NotTyped(
    NO_POSTGRES, "tests/manual/test_postgresql_guides.py::test_guides_one_after_the_other"
)
WHEEL = NotTyped("it takes a package registry, and minutes", "make wheel-tried")
AS_ROOT = NotTyped("it changes the machine", "tests/deploy/test_deploy.py::test_systemd_unit")
DOCKER = NotTyped("it takes Docker and a registry of images", "tests/deploy/test_deploy.py::test_container")
KUBERNETES = NotTyped(
    "it takes a cluster of Kubernetes", "tests/deploy/test_deploy.py::test_pods_find_each_other"
)
DSBULK = NotTyped("it takes Java and dsbulk", "tests/clients/test_cqlsh.py::test_copy_and_paging")
MANY_SEEDS = NotTyped("it takes minutes to hours", "make sweep")

EXPECTED: dict[str, dict[str, Does | NotTyped]] = {
    "docs/postgresql/first-application.md": {
        "ouro up": Does(after=ALL_READY),
    },
    "docs/postgresql/connecting.md": {
        "create_engine": Does(r"^127\.0\.0\.[123]$"),
        "pgbouncer --quiet": Does(
            values={"--quiet": "--quiet --user nobody"},
            after=(Shows("pg_isready -h 127.0.0.1 -p 6432 -U postgres", ["accepting"]),),
        ),
    },
    "docs/postgresql/extensions.md": {
        "ouro up": Does(after=ALL_READY),
    },
    "docs/postgresql/retries.md": {
        "ouro up": Does(after=ALL_READY),
    },
    "docs/postgresql/shards.md": {
        "CREATE TABLE people": NotTyped(
            "it takes three data centres",
            "tests/postgres/servers/test_shards.py::test_the_manuals_people_lie_in_their_locations",
        ),
    },
    "docs/postgresql/slow-queries.md": {
        "CREATE EXTENSION": Does(varies=True),
        "-- no index": Does("Removed by Filter: 1980", varies=True),
        "CREATE INDEX": Does(r"Store Requests: \d$", varies=True),
        "CREATE FUNCTION": Does(r"Store Requests: \d{3}$", varies=True),
        "ARRAY(": Does(r"Store Requests: \d{1,2}$", varies=True),
        "cents = 1": Does(after=(sessions("wait_event = 'PgSleep'"),)),
        "cents = 2": Does(after=(sessions("pg_blocking_pids(pid) <> '{}'"),)),
        "pg_blocking_pids": Does(varies=True),
        "pg_terminate_backend": Does(after=("wait $!",)),
    },
    "docs/postgresql/stale-reads.md": {"-- fresh": Does(varies=True), "BEGIN READ ONLY": Does(varies=True)},
    "docs/postgresql/reports.md": {"EXPLAIN": Does("Workers Launched: [12]", varies=True)},
    "docs/postgresql/logical-replication.md": {
        "'TABLE articles'": Does(before=(Shows("psql $REPLICA -c 'TABLE articles'", ["streamed"]),)),
    },
    "docs/migrating/comparing.md": dict.fromkeys(
        ("old.json", "new.json"),
        NotTyped(
            "it takes the reader's machines",
            "tests/postgres/test_bench.py::test_clients_use_all_servers_of_a_cluster",
        ),
    ),
    "docs/migrating/from-postgresql.md": {
        "--follow": Does(after=(Shows("cat import.log", ["Verified, and in step"]),)),
        "--switch": Does(after=("wait $!",)),
        "UPDATE customers": Does(after=(Shows("psql $SOURCE -c 'TABLE customers'", ["Moved"]),)),
    },
    "docs/operations/point-in-time.md": {
        "DROP DATABASE rescue": Does(r" 3 \| 6549"),
        "psql --data rescue-cluster": Does(
            r" 3 \| 6549", before=(Shows("pg_isready -h 127.0.0.1 -p 5440", ["accepting"]),)
        ),
    },
    THREE_MACHINES: {
        "apt install": NotTyped("it takes a package registry", "make setup"),
        "python3.14 -m venv": NEWCOMER,
        "pip install": WHEEL,
        "ouro install-postgres": AT_PSQL,
        "ouro status": Does(
            before=(Shows(STATUS_OF_SERVICE, [r"(\d) nodes, \1 up", r"serves on(?: node \d at \S+){3}"]),)
        ),
        "ouro user add": Does("ann is a user now", answers=(PASSWORD, PASSWORD)),
        "ouro backup list": Does(
            before=(Shows("ouro backup list file:///mnt/backups", ["with the change log"]),)
        ),
        "inet_server_addr": Does(r"(10\.0\.0\.\d)\n(?!\1)10"),
    },
    "README.md": {
        "make demo": NotTyped("it takes a package registry, and minutes", "make long-demo"),
        "make test": NotTyped("it runs this test", "make test"),
        "python3.14 -m venv": NEWCOMER,
        "pip install": NEWCOMER,
        "ouro demo --postgres": AT_PSQL,
        "ouro up --postgres": ON_ITS_OWN_CLUSTER,
        "CREATE TABLE notes": ON_ITS_OWN_CLUSTER,
        "FROM notes": ON_ITS_OWN_CLUSTER,
        "starts the nodes": Does("3 nodes are up", after=(up(3, 3),)),
        "CREATE KEYSPACE shop": Does(r" 7 \| .* \| 12\.50"),
        "ouro status shop": Does("3 up"),
        "ouro down --node 3": Does(
            after=(cql("INSERT INTO shop.orders (who, at, sum) VALUES (3, now(), 3.33)"), ORDER, up(2, 3))
        ),
        "it comes back": Does(
            after=(
                Shows(
                    "ouro shell 127.0.0.3 -e 'CONSISTENCY ONE; SELECT * FROM shop.orders WHERE who = 3'",
                    ["3.33"],
                ),
            )
        ),
        "stops all nodes": Does(
            before=(
                Shows("(mkdir -p other; cd other; ouro down)", [r"ouro down --data /\S+/fresh/ouro-ring$"]),
            ),
            after=(NO_NODE,),
        ),
    },
    "docs/README.md": {
        "ouro up": Does(after=(ORDER, ELECTED)),
    },
    "docs/start/installing.md": {
        "python3.14 -m venv": NEWCOMER,
        "pip install '.[start]'": NEWCOMER,
        "ouro demo --postgres": AT_PSQL,
        "ouro demo": Does("http://127.0.0.1:7170/", after=(ORDER,)),
        "OURO_COMPILE=1": WHEEL,
        "make wheels": WHEEL,
        "--force-reinstall": WHEEL,
    },
    "docs/cql/first-application.md": {
        "def buy": Does(
            "Max lacks the money and keeps 5.00.Amy has the seat and keeps 11.50.Zoe is too late and keeps 20.00"
        ),
        "overwrites Bob": Does(r"false.*false.* 2 \| +1\.5$"),
    },
    "docs/cql/cassandra.md": {
        "DESCRIBE KEYSPACE": Does(before=A_NODE_STANDS_IN_FOR_CASSANDRA),
        "ouro import": Does("All rows are in the cluster: 1,", after=(cql("TRUNCATE store.items"),)),
        "items FROM": Does(after=(finds("SELECT name FROM store.items", "lamp"),)),
        "dsbulk unload": DSBULK,
        "dsbulk load": DSBULK,
    },
    "docs/operations/sizing.md": {
        "ouro tables": Does(r"ouro_bench\.kv"),
        "ouro status": Does("memory"),
    },
    "docs/cql/locations.md": {
        "ouro up": Does("150 ms between data centres"),
        "ouro ranges": Does("datacenter1"),
    },
    "docs/cql/sharding.md": {
        "CREATE KEYSPACE people": Does(r"Amy[^Z]*\(1 row\).*Zoe.*Amy.*\(2 rows\)"),
        "CREATE KEYSPACE members": NotTyped(
            "it takes two data centres",
            "tests/cluster/metadata/test_locations.py::test_the_example_of_the_manual",
        ),
        "ouro ranges people": Does(r"^ +6 +'T' "),
        "ouro lead": Does("node 2 leads range 6"),
        "ouro move": Does("node 4 has the replica of range 6 that node 1 had"),
        "ouro split": Does(after=(Shows("ouro ranges people", ["^ +6 +'T' +'W' ", "^ +7 +'W' "]),)),
        "ouro merge": Does(after=(Shows("ouro ranges people", ["Keyspace people: 3 ranges"]),)),
    },
    "docs/cql/transactions.md": {
        "BEGIN TRANSACTION": Does(r"1000 \| +null", after=(PAID,)),
        "> accounts": Does(after=(finds("SELECT count(*) FROM bank.accounts", r"\b1\b"),)),
        "| ouro shell": Does(after=(PAID,)),
    },
    "docs/cql/joins.md": {
        "pip install": NotTyped("it takes a package registry", "make setup"),
        "JOIN shop.orders": Does(r"Amy +\| +2 \| +42\.50"),
    },
    "docs/cql/moving-in.md": {
        "pip install": INSTALLS,
        "shop.py open": Does(before=(f"ln -s {shlex.quote(str(ROOT / 'demo'))} demo",)),
        "toml --follow": Does(after=(Shows("cat import.log", [r"Following: [1-9]"]),)),
        "ouro shell": Does(r"858 \| shipped \| +43\.99"),
        "toml --switch": Does("equal checksums.*Switched", after=("wait $!",)),
        "ouro follow": Does(after=(SOME_SALES_HAVE_GONE_BACK,)),
        "shop.py close": Does(before=("python demo/shop.py stop", "! grep Traceback market-demo/log *.log")),
    },
    "docs/cql/export.md": {
        "ouro export sales.sales": Does("Exported 2 rows to paid.parquet"),
        "SELECT town": Does("^Graz,7.00"),
        "ouro import paid.parquet": Does("All rows are in the cluster: 2,"),
        "import pandas": Does("19.50"),
        "import duckdb": Does("19.50"),
    },
    "docs/cql/import-files.md": {
        "which is the day": Does("line 4, column Day: '01/02/2024' is ambiguous", code=2),
        "date_order=dmy": Does(r"left\s+out\s+as\s+totals"),
        "ouro import visits.toml": Does("All rows are in the cluster: 2,"),
        "ouro import january.csv": Does("All rows are in the cluster: 2,"),
        "ouro import - --into": Does("has added to pets: 1"),
        "SELECT * FROM visits": Does(r"2024-02-01 \| +1234\.50 \| +Köln"),
    },
    "docs/cql/import.md": {
        "pip install": INSTALLS,
        "FROM pets.pets": Does("2019-05-04.*Rex"),
        "UPDATE pets.sequences": Does("true"),
        "BEGIN TRANSACTION": Does(after=(finds("SELECT name FROM pets.pets WHERE id = 3", "Kitty"),)),
    },
    "docs/cql/changes.md": {
        "ouro follow post.parcels": Does(r'"op":"r".*"Leeds"'),
        "ouro follow post --position": Does(r'\A(?!.*Leeds)(?=.*"op":"d").*"York"'),
        "wait=false": Does(r'"York".*"mark"'),
        "--to https://": NotTyped(
            "it takes a web server",
            "tests/connectors/following/test_command.py::test_posts_are_repeated_until_they_are_accepted",
        ),
        "--to kafka://": NotTyped(
            "it takes Kafka",
            "tests/connectors/following/test_kafka.py::test_a_topic_has_debeziums_records_and_goes_on_from_its_position",
        ),
        "--to postgresql://": NotTyped(
            "it takes an import",
            "tests/connectors/following/test_postgresql.py::test_every_type_returns_with_its_value",
        ),
    },
    "docs/operations/running.md": {
        "ALTER SYSTEM": NotTyped(
            "this page's cluster has no PostgreSQL",
            "tests/postgres/servers/test_catalog.py::test_a_setting_and_its_reload_reach_all_servers",
        ),
        "ouro up": Does(has_ring=False, after=(up(3, 3),)),
        "ouro up --nodes 6": Does(has_ring=False, after=(up(6, 6),)),
        "ouro down": Does(after=(NO_NODE,)),
        "ouro down --node 3": Does(after=(up(2, 3),)),
        "ouro serve": Does(has_ring=False, after=(up(CORES, CORES), "test -d ouro-data")),
        "ouro serve --cores 4": Does("9042-9045", has_ring=False, after=(up(4, 4),)),
        "--core-addresses": Does(after=("ouro shell 10.0.0.13 -e 'SELECT * FROM system.local'",)),
    },
    "docs/cql/shell.md": {
        "--json": Does(r'\{"who": 7, "at": "[-0-9a-f]+", "sum": 12\.50\}\n'),
        "-k trial": Does(after=(finds("SELECT who FROM trial.orders", r'^\{"who": 8\}$'),)),
    },
    "docs/operations/nodes.md": {
        "and so on": Does(after=(up(3, 3, "10.0.0.1"),)),
        "ouro decommission": Does(before=NODE_4_JOINS, values={"[NODE]": "4"}, after=(up(3, 3), ORDER)),
        "ouro remove": Does(before=NODE_3_OF_4_DIES, values={"NODE...": "node3"}, after=(up(3, 3), ORDER)),
    },
    "docs/operations/restarting.md": {
        # Earlier pages leave keyspaces with one replica in the ring.
        "ouro ok-to-stop 2": Does("stop node 2", values={"--wait": "--wait --ignore-permanent"}),
        "curl": Does('"ready": true'),
    },
    "docs/operations/failures.md": {
        "ouro heal --now": Does(before=NODE_3_OF_4_DIES, after=(up(3, 3), ORDER)),
        "ouro metadata recover": Does(
            before=NODES_2_AND_3_DIE,
            answers=("yes",),
            after=(cql("CREATE TABLE shop.later (id int PRIMARY KEY)"),),
        ),
        "ouro serve --data d3 --listen 10.0.0.3 --secret @secret --join 10.0.0.1": Does(
            code=2,
            before=MACHINE_3_LOSES_ITS_DISK,
            after=(
                "ouro serve --data d3 --listen 10.0.0.3 --secret @secret --join 10.0.0.1 --replace 3",
                up(3, 3, "10.0.0.1"),
            ),
        ),
    },
    "docs/operations/backup.md": {
        "--postgres --replace": NotTyped(
            "this page's cluster has no PostgreSQL",
            "tests/postgres/test_settings.py::test_settings_return_with_a_backup_and_the_option_ends_a_lockout",
        ),
        "--keep 7d --continuous": NotTyped(
            "this page's cluster has no PostgreSQL",
            "tests/manual/test_three_machines.py::test_three_machines",
        ),
        "file:///mnt/backups --replace": NotTyped(
            "it needs the backup of a lost cluster",
            "tests/postgres/test_backup.py::test_a_new_cluster_replaces_a_lost_one",
        ),
        "--table shop.orders": Does(after=(ORDER,)),
        "--keyspace shop=decrypted": Does(after=(finds("SELECT sum FROM decrypted.orders", "12.50"),)),
        "--keyspace books --at": Does(after=(finds("SELECT cents FROM books.accounts", "500"),)),
        "--admin 10.0.0.2": Does(
            values={"10.0.0.": "127.0.0."},
            after=tuple(f"ls ouro-ring/node{number}/snapshots/tuesday" for number in (1, 2, 3)),
        ),
        "--keyspace shop=shop_monday": Does(after=(finds("SELECT sum FROM shop_monday.orders", "12.50"),)),
        "--as bank": Does(after=(finds("SELECT sum FROM bank.orders", "12.50"),)),
        "ouro restore SNAPSHOT": Does(
            before=("ouro snapshot monday --data ouro-ring", "ouro down", "mv ouro-ring/node1 lost"),
            values={"SNAPSHOT": "lost/snapshots/monday", "DIR": "ouro-ring/node1"},
            after=("ouro up", ORDER),
        ),
    },
    "docs/operations/monitoring.md": {
        "ouro tables shop": Does(before=(A_SHOP_IN_USE, "ouro repair shop")),
    },
    "docs/operations/deploying.md": {
        "install-postgres": AS_ROOT,
        "python3.14 -m venv": AS_ROOT,
        "pip install": AS_ROOT,
        "useradd": AS_ROOT,
        "cp deploy/ourodb.service": AS_ROOT,
        "install -m 640": AS_ROOT,
        "systemctl enable": AS_ROOT,
        "bin/ouro status": AS_ROOT,
        "docker build": DOCKER,
        "docker network create": DOCKER,
        "docker run --rm -v ouro": DOCKER,
        "docker run -d": DOCKER,
        "OURO_SECRET=": DOCKER,
        "ourodb secret": AS_ROOT,
        "bin/ouro user add": AS_ROOT,
        "-t /etc/ourodb/tls": AS_ROOT,
        "bin/ouro ok-to-stop": AS_ROOT,
        "ready?strict": AS_ROOT,
        "compose.yaml up -d": DOCKER,
        "-it ouro ouro": DOCKER,
        "-it ouro-ouro-0-1": DOCKER,
        "backup file://": DOCKER,
        "-t tls": DOCKER,
        "OURO_TLS_CERT=": DOCKER,
        "run --rm servers": DOCKER,
        "--force-recreate": DOCKER,
        "generic ouro --from": KUBERNETES,
        "generic ouro-tls": KUBERNETES,
        "generic ouro-options": KUBERNETES,
        "backup s3://": KUBERNETES,
        "kubectl apply": KUBERNETES,
        "kubectl delete pod": KUBERNETES,
    },
    "docs/operations/security.md": {
        "ALTER SYSTEM": NotTyped(
            "this page's cluster has no PostgreSQL",
            "tests/postgres/test_settings.py::test_rules_by_network_and_certificate",
        ),
        "--admin-host-name": Does(
            after=(
                "curl -sf -H 'Host: metrics.example.com' 10.0.0.4:7070/metrics",
                Shows("curl -si -H 'Host: other.example.com' 10.0.0.4:7070/metrics", [" 403 "]),
            )
        ),
        "user add ann": Does("ann is a user now", answers=(PASSWORD, PASSWORD)),
        "shell 10.0.0.1": Does(answers=(PASSWORD,)),
        "CREATE ROLE": Does("SELECT.*MODIFY|MODIFY.*SELECT"),
        "ouro user add": Does("ann is a user now", values={"add": "add ann"}, answers=(PASSWORD, PASSWORD)),
        "ouro --user ann status": Does(
            "3 up",
            before=(
                "ouro down",
                "ouro up -- --auth password",
                ELECTED,
                f"ouro user add ann --password {PASSWORD}",
            ),
            answers=(PASSWORD,),
        ),
    },
    "docs/postgresql/read-replicas.md": {
        "ouro up --data west": Does(before=(Shows("ouro status --data east", ["The last backup is"]),)),
        "grep standby": Does(before=(Shows("ouro status --data west", ["replays the change log"]),)),
        "SELECT item": Does(before=(Shows("ouro psql --data west -c 'TABLE orders'", ["tea"]),)),
        "DELETE FROM": Does(code=1),
    },
    "docs/operations/losing-a-region.md": {
        "too late": Does(code=1),
        "--follow --data east": Does(before=(Shows("ouro status --data west", ["The last backup is"]),)),
        "string_agg": Does(before=(Shows("ouro psql --data east -c 'TABLE orders'", ["coffee"]),)),
        "grep read-only": Does(before=(Shows("ouro status --data west", ["is fenced"]),)),
    },
    "docs/operations/page.md": {
        "ssh -L": NotTyped(
            "it takes another machine",
            "tests/cli/test_web_pages.py::test_tools_call_a_node_by_what_is_its_own",
        ),
    },
    "docs/cql/language.md": {
        "floor(at, 1h)": Does(r"2026-05-04T10:00:00.* 21\.5"),
        "CREATE FUNCTION": Does(r"14\.8750", before=(ELECTED,)),
    },
    "docs/cql/indexes.md": {
        "CREATE MATERIALIZED VIEW": Does(r"Amy.*\(1 row\).*Amy.*\(1 row\)"),
        "ANN OF": Does(r" 1 \| +0\.99"),
    },
    "docs/internals/simulator.md": {
        "python -m ourodb.sim --seed 7": Does(r"^verdict: ok[^\n]*\n\Z"),
        "--hours 1": MANY_SEEDS,
        "--seeds 1000..2000": MANY_SEEDS,
        "tests.sim.aging": MANY_SEEDS,
        "make sweep": MANY_SEEDS,
        "make soak": NotTyped("it takes an hour", "make sweep"),
        "--keep-going": MANY_SEEDS,
        "--fresh 500": MANY_SEEDS,
        "ourodb.sim.scale": NotTyped(
            "it takes most of an hour",
            "tests/sim/test_scale.py::test_the_program_prints_tables_without_matplotlib",
        ),
    },
}


def meant_by(page: str, key: str) -> list[Command]:
    """The commands that an entry may be about."""
    there = [*commands(page), *rows(page)]
    return [one for one in there if one.text == key] or [
        one for one in there if key in re.sub(r" +", " ", one.text)
    ]


def can_be_typed(command: Command) -> bool:
    """Whether it needs only what the test's terminal has, and changes nothing outside its folder."""
    if command.page == THREE_MACHINES:
        # These machines have system directories of their own.
        return bool(command.machines)
    if command.file:
        return "/" not in command.file
    if command.language != "shell":
        return command.language != "postgresql" or command.page.startswith(ON_POSTGRESQL)
    for words in simple_commands(command.text):
        if not any(words[: len(program.split())] == program.split() for program in PROGRAMS):
            return False
        if words[0] not in ("sed", "openssl") and any(
            word.startswith(("/", "..")) and word != "/dev/null" for word in words
        ):
            return False
    return True


def expected_of(command: Command) -> Does | NotTyped:
    for key, entry in EXPECTED.get(command.page, {}).items():
        if command in meant_by(command.page, key):
            return entry
    return Does()
