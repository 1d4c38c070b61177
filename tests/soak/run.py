"""Three real nodes without an operator: load, chores and faults in rounds, and at the end the checks of all rows.

Each round has one fault, schema changes, a scheduled backup and a repair. Faults spare the first node. Whatever nodes
keep for a time, they keep for a few rounds, so the data stops growing within the first quarter of a full run.
"""

from __future__ import annotations

import itertools
import os
import random
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from cassandra import ConsistencyLevel
from cassandra.cluster import EXEC_PROFILE_DEFAULT
from tests.harness import fork
from tests.harness.nodes import NodeProcess, crashes_in
from tests.harness.ring import SECRET, SIMPLE_3, Ring, connect, profile
from tests.postgres.faults.load import INTERRUPTIONS, Migrator, transaction
from tests.soak import crowd, samples
from tests.soak.crowd import Profiles, Shopper
from tests.soak.follower import Follower
from tests.soak.journal import Journal
from tests.soak.load import (
    COLUMNS,
    KEYSPACES,
    LEADERS,
    ROWS,
    TIMEOUT_S,
    VALUE_BYTES,
    Client,
    Documents,
    Events,
    Table,
    Teller,
    Unanswered,
)
from tests.soak.meter import answered
from tests.soak.model import Bank
from tests.soak.verdict import LOAD_SHARE

import ourodb
from ourodb.base.children import child_command
from ourodb.testing.process import RingError, until

FAULTS = ("kill", "pause", "cut off", "stop", "cut link")
ROUNDS = 8 * len(FAULTS)
ROUND_S_MIN = 12
SAMPLES_PER_ROUND = 18
STEPS_PER_S = 1.5
"""Of each client of a table."""
TRANSFER_EVERY_S = 2
ACCOUNTS = 50
TELLERS = 2
SHOPPERS_PER_NODE = 3
PROFILES_PER_ROUND_S = 32
POSTGRES_PORT = 5432
SMALL_CACHES = (
    "--memtable-mb=4",
    "--cache-mb=8",
    "--row-cache-mb=16",
    "--postgres-settings=max_wal_size=16MB",
)
POSTGRES_KEYSPACE = "system-postgres"
RESTORED = "_restored"


class Node(NodeProcess):
    @property
    def command(self) -> list[str]:
        return [*fork.PYTHON, "-P", str(Path(__file__).with_name("minutes.py")), "serve", *self.arguments]


def soak(folder: Path, seconds: int, seed: int) -> None:
    """Run for so long, and leave the journal in the folder."""
    round_s = max(seconds // ROUNDS, ROUND_S_MIN)
    kept_s = max(round_s, 60)
    options = (f"--repair-every={round_s}", f"--hint-window={kept_s}", f"--cdc-retention={2 * kept_s}")
    with Ring(
        folder, options=(*options, *SMALL_CACHES, "--faults=on", f"--postgres={POSTGRES_PORT}"), kind=Node
    ) as ring:
        session = connect(
            ring.start().nodes,
            execution_profiles={
                EXEC_PROFILE_DEFAULT: profile(consistency_level=ConsistencyLevel.QUORUM, request_timeout=6)
            },
            idle_heartbeat_interval=3,
            idle_heartbeat_timeout=6,
            connect_timeout=10,
            control_connection_timeout=10,
            schema_metadata_enabled=False,
            token_metadata_enabled=False,
            max_schema_agreement_wait=0,
        )
        session.default_fetch_size = 500
        run = Run(folder, ring, Client(session), round_s, seed)
        try:
            run.create(kept_s)
            run.play(seconds)
            run.check()
        finally:
            run.close()
            session.cluster.shutdown()


class Run:
    def __init__(self, folder: Path, ring: Ring, client: Client, round_s: int, seed: int) -> None:
        self._folder, self._ring, self._client = folder, ring, client
        self._round_s, self._seed = round_s, seed
        self._spared = ring.nodes[0]
        self._admin = f"{self._spared.host}:{self._spared.admin_port}"
        self._target = (folder / "backups").as_uri()
        self._journal = Journal(folder)
        self._follower = Follower(folder, [*KEYSPACES, "--admin", self._admin], self._journal)
        self._documents = [self._table(f"{keyspace}.documents") for keyspace in KEYSPACES]
        self._events = [self._table(f"{keyspace}.events") for keyspace in KEYSPACES]
        self._tables = [*self._events, *self._documents]
        self._bank = Bank(ACCOUNTS)
        self._urls = [
            f"postgresql://postgres@{one.host}:{POSTGRES_PORT}/postgres?connect_timeout=6"
            for one in ring.nodes
        ]
        self._shop = Bank(crowd.ACCOUNTS)
        self._migrators = [Migrator(url) for url in self._urls]
        self._shoppers = [
            Shopper(number, url, self._shop, client.meter, self._journal)
            for number, url in enumerate(self._urls * SHOPPERS_PER_NODE)
        ]
        keys = PROFILES_PER_ROUND_S * round_s
        self._profiles = [
            Profiles(keyspace, node, range(number * keys, (number + 1) * keys), client.meter, self._journal)
            for number, (keyspace, node) in enumerate(itertools.product(KEYSPACES, ring.nodes))
        ]
        self._crowd = [*self._profiles, *self._shoppers]
        self._faults, self._chores = itertools.count(), itertools.count()
        self._over = threading.Event()

    def _table(self, name: str) -> Table:
        return Table(name, self._client, self._follower, self._journal, self._seed)

    def _ouro(self, *arguments: str) -> None:
        done = subprocess.run(
            child_command(arguments),
            env=os.environ | {"OURO_SECRET": SECRET},
            capture_output=True,
            text=True,
            timeout=3 * TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"exit code {done.returncode}: {done.stdout} {done.stderr}")

    def create(self, kept_s: int) -> None:
        insist = self._client.insist
        for keyspace in KEYSPACES:
            kind = f"AND consistency = 'global' AND history_seconds = {kept_s}" if keyspace == LEADERS else ""
            insist(f"CREATE KEYSPACE IF NOT EXISTS {keyspace} WITH replication = {{{SIMPLE_3}}} {kind}")
            insist(f"CREATE TABLE IF NOT EXISTS {keyspace}.{crowd.PROFILES}")
        for table in self._tables:
            options = f"cdc = true AND gc_grace_seconds = {kept_s}"
            insist(f"CREATE TABLE IF NOT EXISTS {table.name} {COLUMNS} WITH {options}")
        insist(
            f"CREATE TABLE IF NOT EXISTS {LEADERS}.accounts (p int PRIMARY KEY, cents int) WITH cdc = true"
        )
        insist(f"CREATE TABLE IF NOT EXISTS {LEADERS}.tellers (p int PRIMARY KEY, made int)")
        for number in range(ACCOUNTS):
            insist(f"INSERT INTO {LEADERS}.accounts (p, cents) VALUES (?, 0) IF NOT EXISTS", number)
        for number in range(TELLERS):
            insist(f"INSERT INTO {LEADERS}.tellers (p, made) VALUES (?, 0) IF NOT EXISTS", number)
        self._create_shop(kept_s)

    def _create_shop(self, kept_s: int) -> None:
        self._await_servers()
        self._client.insist(f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH history_seconds = {kept_s}')
        with transaction(self._urls[0]) as cursor:
            cursor.execute(crowd.SHOP)

    def _await_servers(self) -> None:
        def all_serve() -> bool:
            with suppress(*INTERRUPTIONS):
                for url in self._urls:
                    with transaction(url) as cursor:
                        cursor.execute("SELECT 1")
                return True
            return False

        until(all_serve, lambda: "not all nodes serve PostgreSQL", 2 * TIMEOUT_S, pause_s=1)

    def play(self, seconds: int) -> None:
        """Let the crowd go as fast as it can, and then for so long at half of that rate."""
        journal, round_s, meter = self._journal, self._round_s, self._client.meter
        threading.Thread(target=self._follower.run, daemon=True).start()
        paces = [
            *(
                (Documents(one, int(seconds * STEPS_PER_S / 10)).step, 1 / STEPS_PER_S)
                for one in self._documents
            ),
            *((Events(one, 2 * round_s).step, 1 / STEPS_PER_S) for one in self._events),
            *(
                (Teller(one, self._bank, self._client, journal, self._seed).step, TRANSFER_EVERY_S)
                for one in range(TELLERS)
            ),
        ]
        clients = Counter(one.kind for one in self._crowd)

        def measured() -> dict[str, float] | None:
            meter.take()
            time.sleep(round_s / 4)
            unpaced = meter.take()
            rates = {kind: answered([unpaced], kind).total() / (round_s / 4) for kind in clients}
            return rates if all(rates.values()) else None

        with self._running([*paces, *((one.step, 0) for one in self._crowd)]):
            time.sleep(round_s / 4)
            capacity = until(measured, lambda: "some clients get no answer", TIMEOUT_S)
        paces += [
            *(
                (one.step, one.requests_per_step * clients[one.kind] / (LOAD_SHARE * capacity[one.kind]))
                for one in self._crowd
            ),
            (self._sample, round_s / SAMPLES_PER_ROUND),
            (self._fault, round_s),
            (self._do_chores, round_s),
        ]
        self._ouro(
            "backup", self._target, f"--every={round_s}s", f"--keep={round_s}s", "--admin", self._admin
        )
        journal.began_s = time.time()
        journal.add(
            "start",
            seconds=seconds,
            seed=self._seed,
            capacity=capacity,
            time_s=journal.began_s,
            code=ourodb.__file__,
        )
        with self._running(paces):
            time.sleep(seconds)

    @contextmanager
    def _running(self, paces: Sequence[tuple[Callable[[], None], float]]) -> Iterator[None]:
        self._over.clear()
        threads = [threading.Thread(target=self._repeat, args=pace, daemon=True) for pace in paces]
        for thread in threads:
            thread.start()
        yield
        self._over.set()
        for thread in threads:
            thread.join()

    def close(self) -> None:
        self._over.set()
        for client in (self._follower, *self._crowd):
            client.close()

    def _repeat(self, step: Callable[[], None], every_s: float) -> None:
        """Late steps catch up at a higher pace, but only as many as a fault delays: no round inherits load."""
        due_s = next_s = time.monotonic() + random.uniform(0, min(every_s, 1))
        while not self._over.wait(next_s - time.monotonic()):
            due_s = max(due_s, time.monotonic() - self._round_s / 4) + every_s
            next_s = max(due_s, time.monotonic() + every_s / 1.5)
            try:
                with suppress(Unanswered):
                    step()
            except Exception as error:
                self._journal.problems(step.__qualname__, [repr(error)])

    def _sample(self) -> None:
        metrics, follower = {}, self._follower.process
        nodes = [
            samples.of_process(one.pid) | {"disk": samples.of_folder(one.data)} for one in self._ring.nodes
        ]
        with suppress(OSError):
            metrics = self._spared.metrics()
            postmaster = self._spared.admin("status")["postgres"]["pid"]
            nodes[0]["disk"]["postgres"] = samples.of_folder(Path(f"/proc/{postmaster}/cwd")).total()
        self._journal.add(
            "sample",
            nodes=nodes,
            follower=samples.of_process(follower.pid) if follower else {},
            backups=samples.of_folder(self._folder / "backups").total(),
            live=VALUE_BYTES * sum(table.ledger.live_rows(time.time()) for table in self._tables),
            **self._client.meter.take(),
            processor_s=time.process_time(),
            metrics=metrics,
        )

    def _fault(self) -> None:
        number = next(self._faults)
        # The faults of a cycle meet the chores and the backup at different stages.
        if not self._over.wait(self._round_s * (number % len(FAULTS)) / 7):
            fault = FAULTS[number % len(FAULTS)]
            self._journal.step(f"fault: {fault}", self._strike, fault, 1 + number % 2)
            self._journal.step("recovery", self._recover)

    def _strike(self, fault: str, number: int) -> None:
        victim, other = self._ring.nodes[number], self._ring.nodes[3 - number]
        cuts = {"cut off": [other.address, self._spared.address], "cut link": [other.address]}
        try:
            if fault in cuts:
                victim.admin("faults", {"cut": cuts[fault]})
            else:
                getattr(victim, fault)()
            if fault == "stop":
                self._follower.kill()
            self._over.wait(self._round_s / 8)
        finally:
            victim.resume()
            if fault in ("kill", "stop"):
                victim.kill()
                victim.start()

    def _recover(self) -> None:
        for node in self._ring.nodes:
            if not node.is_running:
                self._journal.problems(repr(node), [f"it ended by itself: {node.output[-1000:]}"])
                node.start()
            node.admin("faults", {"cut": []})
        self._ring.wait_until_whole(TIMEOUT_S)
        self._await_servers()

    def _do_chores(self) -> None:
        number = next(self._chores)
        for keyspace in KEYSPACES:
            self._journal.step("schema changes", self._change_schema, keyspace, number)
        self._journal.step("migration", self._migrate, number)
        if number % len(FAULTS) == 2:
            # What docs/operations/backup.md leaves to cron where tables are dropped regularly.
            options = "--keep", f"{self._round_s}s", "--last-copies", "--now"
            self._journal.step("prune", self._ouro, "backup", "prune", self._target, *options)

    def _migrate(self, number: int) -> None:
        """Each round begins at another server, and goes on to the next if that fails."""
        servers = itertools.count(number)

        def is_migrated() -> bool:
            server = next(servers) % len(self._urls)
            with suppress(*INTERRUPTIONS):
                self._migrators[server].migrate(number + 1)
                self._journal.problems(
                    "the shop", self._shop.problems_of_sum(crowd.balances(self._urls[server]))
                )
                return True
            return False

        until(is_migrated, lambda: "no server takes the migration", TIMEOUT_S, pause_s=1)

    def _change_schema(self, keyspace: str, number: int) -> None:
        """Replace a table and its index by new ones, and a column of a table that is in use."""
        insist, table = self._client.insist, self._table(f"{keyspace}.round_{number}")
        insist(f"CREATE TABLE IF NOT EXISTS {table.name} {COLUMNS}")
        for key in range(5):
            table.insert(key, range(ROWS))
        insist(f"CREATE INDEX IF NOT EXISTS ON {table.name} (c)")
        insist(f"ALTER TABLE {keyspace}.events ADD IF NOT EXISTS note_{number} text")
        if number:
            insist(f"ALTER TABLE {keyspace}.events DROP IF EXISTS note_{number - 1}")
            insist(f"DROP TABLE IF EXISTS {keyspace}.round_{number - 1}")
        table.check_all()

    def check(self) -> None:
        """Compare the tables, the follower's and those of the next scheduled backup with the model."""
        ended_s = time.time()
        checks = {
            "last recovery": self._recover,
            "check of the tables": self._check_tables,
            "check of the follower": partial(self._check_follower, ended_s),
            "check of a backup": partial(self._check_backup, ended_s),
        }
        for name, check in checks.items():
            if not any(self._journal.step(name, check) for _ in range(2)):
                self._journal.problems(name, ["it failed twice"])
        for node in self._ring.nodes:
            self._journal.problems(repr(node), crashes_in(node))
        ledgers = [one.ledger for one in (*self._tables, *self._profiles)]
        self._journal.add(
            "end",
            acknowledged=sum(one.acknowledged for one in ledgers),
            checked=sum(one.checked for one in ledgers),
            unknown=sum(one.unknown for one in ledgers),
            orders=len(self._shop.transfers),
            transfers=len(self._bank.transfers),
            followed=sum(table.followed for table in self._tables),
            **self._follower.counts,
        )

    def _check_tables(self, suffix: str = "") -> None:
        for table in (*self._tables, *self._profiles):
            table.check_all(suffix)
        for shopper in self._shoppers:
            shopper.check_all()
        for url in self._urls:
            self._journal.problems(url, self._shop.problems_at_rest(crowd.balances(url)))
        name = f"{LEADERS}{suffix}.accounts"
        found = dict(self._client.insist(f"SELECT p, cents FROM {name}"))
        self._journal.problems(name, self._bank.problems_at_rest(found))

    def _check_follower(self, ended_s: float) -> None:
        def problems() -> list[str]:
            accounts = self._follower.table(f"{LEADERS}.accounts")
            found = self._bank.problems_at_rest({key: rows.get(0) for key, rows in accounts.items()})
            for table in self._tables:
                found += table.ledger.problems_of_all(self._follower.table(table.name), ended_s, time.time())
            return found

        with suppress(RingError):
            until(lambda: not problems(), pause_s=2)
        self._journal.problems("the follower's tables", problems())

    def _check_backup(self, ended_s: float) -> None:
        until(
            lambda: self._spared.metrics()["ouro_backup_time_seconds"] > ended_s,
            lambda: "the schedule has taken no backup",
            2 * self._round_s + TIMEOUT_S,
            pause_s=1,
        )
        self._ouro("backup", "--every", "off", "--admin", self._admin)
        self._ouro("backup", "verify", self._target)
        beside = [f"--keyspace={keyspace}={keyspace}{RESTORED}" for keyspace in KEYSPACES]
        with transaction(self._urls[0]) as cursor:
            cursor.execute("DROP TABLE IF EXISTS orders, accounts")
        in_place = f"--keyspace={POSTGRES_KEYSPACE}"
        self._ouro("restore", self._target, *beside, in_place, "--replace", "--into", self._admin)
        self._await_servers()
        self._check_tables(RESTORED)
