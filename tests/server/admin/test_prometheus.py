"""A real Prometheus scrapes a ring, draws the dashboard and watches the alerts that come with the manual.

If this fails, somebody's dashboard is empty, or a node dies and nobody is called.
"""

from __future__ import annotations

import json
import re
import subprocess
import urllib.request
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel, Unavailable
from cassandra.cluster import NoHostAvailable, Session
from cassandra.query import BatchStatement, SimpleStatement
from tests.harness.keyspaces import keyspace_cql
from tests.harness.ring import eventually
from tests.server.admin.prometheus import (
    ALERTS,
    Prometheus,
    need_prometheus,
    queries_of_dashboard,
)

from ourodb.testing import cluster

pytestmark = pytest.mark.slow


FORMER_NAMES = ("ouro_loop_late_ms", "ouro_range_commit_ms")
"""Promised, though promtool would rather have seconds."""
SLOW = {"1.07": 90, "1.52": 100, "+Inf": 100}
"""Buckets in which a tenth of the statements take over a second."""


def use(session: Session) -> None:
    """Requests of most kinds."""
    session.execute("CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY, sum int)")
    write = session.prepare("INSERT INTO orders (id, sum) VALUES (?, ?)")
    read = session.prepare("SELECT sum FROM orders WHERE id = ?")
    for number in range(100):
        session.execute(write, (number, number))
        session.execute(read, (number,))
    session.execute("UPDATE orders SET sum = 0 WHERE id = 1 IF sum = 1")
    session.execute(
        SimpleStatement("SELECT * FROM orders WHERE id = 1", consistency_level=ConsistencyLevel.SERIAL)
    )
    list(session.execute("SELECT * FROM orders"))
    batch = BatchStatement()
    batch.add(write, (1, 1))
    batch.add(write, (2, 2))
    session.execute(batch)


def test_dashboard_and_alerts_of_a_ring(tmp_path: Path) -> None:
    need_prometheus()
    checked = subprocess.run(["promtool", "check", "rules", ALERTS], capture_output=True, text=True)
    assert checked.returncode == 0, checked.stderr
    # Nobody waits for minutes here.
    rules = re.sub(r"for: \w+", "for: 1s", ALERTS.read_text(encoding="utf-8"))
    with (
        cluster(nodes=3) as ring,
        Prometheus(tmp_path / "prometheus", [node.admin for node in ring.nodes], rules) as prometheus,
    ):
        eventually(lambda: len(prometheus.scrapes()) == 3, "all nodes are scraped")
        session = ring.connect()
        session.execute(keyspace_cql("shop", 3))
        session.set_keyspace("shop")
        # A rate takes two values, and a table has the first once it is used.
        for _ in range(2):
            use(session)
            prometheus.wait_for_scrapes(2)

        for title, query in queries_of_dashboard():
            # This ring has no certificates; tests/deploy/test_signals.py draws that panel.
            assert prometheus.query(query) or "certificate" in title, f"{title} is empty: {query}"

        with urllib.request.urlopen(f"http://{ring.nodes[0].admin}/metrics") as answer:
            told = answer.read()
        checked = subprocess.run(["promtool", "check", "metrics"], input=told, capture_output=True)
        complaints = checked.stderr.decode().splitlines()
        assert all(line.startswith(FORMER_NAMES) for line in complaints), complaints

        names = set(prometheus.ask("label/__name__/values"))
        for group in prometheus.ask("rules")["groups"]:
            for rule in group["rules"]:
                assert rule["health"] == "ok", f"{rule['name']}: {rule.get('lastError')}"
                unknown = set(re.findall(r"\bouro_\w+", rule["query"])) - names
                assert not unknown, f"{rule['name']} asks for what no node tells: {unknown}"
        fired = [alert["alertname"] for alert in prometheus.firing()]
        assert not set(fired) & {"OuroNodeDown", "OuroAllDown", "OuroLinkBroken", "OuroUnavailable"}, fired
        eventually(lambda: len(prometheus.query("ouro_voters_up == 3")) == 3, "all nodes vote")

        gone = ring.nodes[2]
        gone.kill()
        everywhere = SimpleStatement("INSERT INTO orders (id, sum) VALUES (1, 1)")
        everywhere.consistency_level = ConsistencyLevel.ALL
        down = eventually(
            lambda: [one for one in prometheus.firing() if one["alertname"] == "OuroNodeDown"], "the alert"
        )
        assert [one["address"] for one in down] == [gone.peer]
        with pytest.raises((Unavailable, NoHostAvailable)):
            ring.connect("shop", node=0).execute(everywhere)
        eventually(
            lambda: [one for one in prometheus.firing() if one["alertname"] == "OuroUnavailable"], "the alert"
        )

        def voters_lack_a_majority() -> bool:
            return any(one["alertname"] == "OuroVotersWithoutMajority" for one in prometheus.firing())

        assert not voters_lack_a_majority()
        ring.nodes[1].kill()
        eventually(voters_lack_a_majority, "the alert")


@pytest.mark.parametrize(
    ("alert", "series"),
    [
        ("OuroLinkBypassed", 'ouro_link_broken{member="2",peer="3"}'),
        ("OuroNodeSlow", 'ouro_member_slow{member="2",cause="disk"}'),
    ],
)
def test_an_alert_fires_while_its_fault_lasts(alert: str, series: str, tmp_path: Path) -> None:
    check_firing(f'alertname="{alert}",member="2"', {series: "0 1 1 stale"}, tmp_path)


def test_an_alert_fires_while_no_candidate_runs_postgres(tmp_path: Path) -> None:
    values = {
        'ouro_postgres_candidates{job="with"}': "2 2 2 2",
        'ouro_postgres_serving{job="with",instance="1"}': "1 0 0 0",
        'ouro_postgres_serving{job="with",instance="2"}': "0 0 0 1",
        'ouro_postgres_candidates{job="without"}': "0 0 0 0",
        'ouro_postgres_serving{job="without"}': "0 0 0 0",
    }
    check_firing('alertname="OuroPostgresDown"', values, tmp_path)


@pytest.mark.parametrize(
    ("alert", "rises"),
    [
        (
            "OuroPostgresErrors",
            {'errors_total{error="deadlock"}': 11, "statement_duration_seconds_count": 100},
        ),
        ("", {'errors_total{error="constraint"}': 9, "statement_duration_seconds_count": 100}),
        (
            "OuroPostgresStatementsFail",
            {'errors_total{error="limit"}': 2, "statement_duration_seconds_count": 100},
        ),
        ("OuroPostgresTransactionsFail", {'failures_total{cause="no_leader"}': 2, "transactions_total": 100}),
        ("", {'failures_total{cause="read_conflict"}': 2, "transactions_total": 100}),
        ("OuroPostgresLoginsFail", {'logins_refused_total{cause="authentication"}': 2, "logins_total": 8}),
        ("", {'logins_refused_total{cause="authentication"}': 1, "logins_total": 99}),
        (
            "OuroPostgresSlow",
            {f'statement_duration_seconds_bucket{{le="{le}"}}': n for le, n in SLOW.items()},
        ),
    ],
)
def test_the_shipped_thresholds_of_postgres(alert: str, rises: dict[str, int], tmp_path: Path) -> None:
    """The counters rise by so much each minute, for twenty minutes."""
    values = {f"ouro_postgres_{series}": f"0+{rise}x20" for series, rise in rises.items()}
    check_only_firing(alert, values, tmp_path)


@pytest.mark.parametrize(
    ("alert", "gauge", "nodes"),
    [
        ("OuroChangeLogStopped", "backup_log_age_seconds", ("1+60x20", "2+60x20")),
        ("", "backup_log_age_seconds", ("1+60x20", "0.5x20")),
        ("", "backup_log_age_seconds", ("0x20", "0x20")),
        ("OuroChangeLogLacksBackup", "backup_log_lacks_backup", ("1x20", "1x20")),
        ("", "backup_log_lacks_backup", ("0x10 1x9", "0x10 1x9")),
        ("OuroStandbyLags", "standby_lag_seconds", ("1+60x20", "2+60x20")),
        ("", "standby_lag_seconds", ("1+60x20", "1.2x20")),
        ("OuroStandbyFailing", "standby_failing", ("0x20", "1x20")),
        ("OuroPrimaryFenced", "standby_fenced", ("0x20", "1x20")),
    ],
)
def test_the_alerts_of_the_change_log(alert: str, gauge: str, nodes: tuple[str, str], tmp_path: Path) -> None:
    """One node that is cut off, and a first backup that takes some minutes, call nobody."""
    values = {f'ouro_{gauge}{{job="ouro",instance="{number}"}}': one for number, one in enumerate(nodes)}
    check_only_firing(alert, values, tmp_path)


def test_an_expired_certificate_keeps_its_alert_when_scrapes_fail(tmp_path: Path) -> None:
    values = {'ouro_certificate_expiry_time_seconds{owner="node"}': "60 60 stale"}
    firing = 'count(ALERTS{alertstate="firing", alertname="OuroCertificateExpiring"})'
    wanted = [{"labels": "{}", "value": 1}]
    check_rules(values, [{"expr": firing, "eval_time": "1h", "exp_samples": wanted}], tmp_path)


def check_only_firing(alert: str, values: dict[str, str], tmp_path: Path) -> None:
    """After twenty minutes of these values, this alert fires and no other. Empty: none does."""
    wanted = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    firing = 'count by (alertname) (ALERTS{alertstate="firing", alertname!="OuroAllDown"})'
    check_rules(values, [{"expr": firing, "eval_time": "20m", "exp_samples": wanted}], tmp_path)


def check_firing(labels: str, values: dict[str, str], tmp_path: Path) -> None:
    """With these values of four minutes, one such alert fires, and only in the third."""
    firing = f'count(ALERTS{{{labels},alertstate="firing"}}) or vector(0)'
    checks = [
        {"expr": firing, "eval_time": f"{minute}m", "exp_samples": [{"labels": "{}", "value": count}]}
        for minute, count in enumerate([0, 0, 1, 0])
    ]
    check_rules(values, checks, tmp_path)


def check_rules(values: dict[str, str], checks: list[dict[str, object]], tmp_path: Path) -> None:
    need_prometheus()
    inputs = [{"series": series, "values": each} for series, each in values.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}), encoding="utf-8")
    checked = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout + checked.stderr
