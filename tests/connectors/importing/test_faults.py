"""If this fails, an import doesn't survive its own death or that of a node, swamps a node, or can't log in."""

import json
import os
import re
import signal
import sqlite3
import subprocess
import threading
import time
from contextlib import closing, suppress

import pytest
from tests.connectors.importing.imports import ITEMS, Import, Lines, Shop
from tests.harness import fork
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.base.trust import NO_TLS
from ourodb.connectors.cluster import Cluster
from ourodb.connectors.importing import plan_file
from ourodb.connectors.importing.writer import Timestamps, Writer
from ourodb.connectors.problems import ImportProblem
from ourodb.testing import cluster

pytestmark = pytest.mark.slow

SMALL_PARTS = (
    "from ourodb.base import limits; limits.IMPORT_PART_ROWS = 500; limits.IMPORT_ALONE_ROWS_MAX = 0;"
    " from ourodb.cli import main; main()"
)


@pytest.mark.parametrize("consistency", ["global", "eventual"])
def test_the_copy_goes_on_when_its_node_dies(frail_ring, tmp_path, monkeypatch, consistency):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", 400)
    victim = frail_ring.nodes[0]
    shop = Shop(tmp_path, [victim], 2400, consistency)

    def kill(text, done):
        if text.startswith("copying") and done > 800 and victim.alive():
            victim.kill()

    outcome = shop.run(display=Lines(kill))
    assert not victim.alive()
    assert (outcome.is_whole, outcome.tables[0].mended, outcome.tables[0].cluster_rows) == (True, 0, 2400)


def test_killed_imports_go_on_and_leave_no_workers(node, tmp_path):
    shop = Shop(tmp_path, [node], 12_000, "eventual")
    shop.sql("UPDATE items SET stock = 'many' WHERE id % 1000 = 1")
    plan_file.write(shop.path, shop.plan, plan_file.Comments())
    command = [
        *fork.PYTHON,
        "-c",
        SMALL_PARTS,
        "import",
        str(shop.path),
        "--hosts",
        f"{node.host}:{node.port}",
        "--json",
    ]

    def parts_done():
        with (
            suppress(sqlite3.Error),
            closing(sqlite3.connect(tmp_path / "shop.import" / "state.sqlite")) as state,
        ):
            return state.execute("SELECT count(*) FROM parts WHERE is_done").fetchone()[0]
        return 0

    for parts, how in ((1, signal.SIGKILL), (6, signal.SIGINT), (12, signal.SIGKILL)):
        # The signal must meet an import at work, however far the last one came.
        wanted = max(parts, parts_done() + 1)
        with subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as process:
            eventually(
                lambda least=wanted: parts_done() >= least or process.poll() is not None,
                "parts are copied",
                120,
            )
            process.send_signal(how)
            # The pipe ends once the workers have ended too.
            assert not re.search("Traceback|is importing", process.stderr.read())
    last = subprocess.run(command, capture_output=True, text=True, check=False)
    (table,) = json.loads(last.stdout)["tables"]
    assert (last.returncode, table["is_equal"], table["mended"]) == (1, True, 0)
    assert sorted(one["row"]["id"] for one in shop.rejected()) == list(range(1, 12_000, 1000))
    assert shop.cluster_rows() == [row for row in shop.source_rows() if row[2] != "many"]


def test_fewer_writes_are_in_flight_while_the_cluster_answers_late(frail_ring, tmp_path):
    shop = Shop(tmp_path, frail_ring.nodes, 1, "eventual")
    shop.run()
    rejected = []
    with (
        closing(Cluster(shop.access)) as nodes,
        closing(
            Writer(nodes, shop.plan.keyspace, Timestamps(), rejected.append, has_leaders=False)
        ) as writer,
    ):

        def write():
            began_s = time.monotonic()
            writer.put(ITEMS, [1, "one", 1])
            writer.flush()
            return time.monotonic() - began_s

        late_s = min(write() for _ in range(5)) + 3 * limits.IMPORT_BUSY_MS / 1000
        before = writer._pipeline.window
        for one in frail_ring.nodes:
            one.pause()
        waking = threading.Timer(late_s, lambda: [one.resume() for one in frail_ring.nodes])
        waking.start()
        write()
        waking.join()
        slowed = writer._pipeline.window
        assert slowed <= max(before // 2, limits.IMPORT_WRITES_MIN)
        eventually(lambda: write() and writer._pipeline.window > slowed, "the window grows again")
    assert (shop.cluster_rows(), rejected) == ([(1, "one", 1)], [])


def test_an_import_keeps_to_its_cluster(frail_ring, node, tmp_path):
    shop = Shop(tmp_path, [node], 1)
    shop.run()
    with pytest.raises(ImportProblem, match=f"another cluster so far; add --hosts {node.host}:{node.port}"):
        Import(tmp_path, frail_ring.nodes, shop.plan).run("switch")
    assert shop.run("switch").is_switched


def test_workers_reach_a_cluster_with_logins_and_tls(tmp_path):
    shop = Shop(tmp_path, [], 1500)
    plan_file.write(shop.path, shop.plan, plan_file.Comments())
    with cluster(nodes=1, tls=True, login=True) as ring:
        ring.session.execute("CREATE ROLE ann WITH PASSWORD = 'hidden' AND LOGIN = true")
        trust = ring.operator.trust

        def typed(password, tls=trust):
            command = [*fork.PYTHON, "-c", SMALL_PARTS, "import", str(shop.path)]
            done = subprocess.run(
                [*command, "--hosts", f"{ring.contact_points[0]}:{ring.port}"],
                env={**os.environ, "OURO_USER": "ann", "OURO_PASSWORD": password, **tls.variables()},
                cwd=tmp_path,
                capture_output=True,
                text=True,
                check=False,
            )
            printed = done.stdout + done.stderr
            assert not re.search("Traceback|hidden", printed)
            return done.returncode, printed

        for (code, printed), cause in (
            (typed("hidden", NO_TLS), "--tls-ca"),
            (typed("hidden too"), "check the user"),
            (typed("hidden"), "CREATE permission"),
        ):
            assert code == 2
            assert cause in printed
        ring.session.execute("GRANT CREATE ON ALL KEYSPACES TO ann")
        code, printed = typed("hidden")
        assert code == 0
        assert "All rows are in the cluster: 1,500" in printed
    assert not any(b"hidden" in file.read_bytes() for file in (tmp_path / "shop.import").iterdir())
