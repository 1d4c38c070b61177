"""Fixed seeds give PostgreSQL's outcomes, and find each planted mistake."""

from functools import partial

import pytest
from tests.harness.balancer import balanced_url
from tests.harness.variants import sampled
from tests.postgres.differential.access_paths import access_paths_of
from tests.postgres.differential.comparison import Difference
from tests.postgres.differential.generator import script_of
from tests.postgres.differential.long_values import long_values_of
from tests.postgres.differential.migrations import migration_of
from tests.postgres.differential.mistakes import MISTAKES, WARM_REVOKE, plant
from tests.postgres.differential.player import Outcome, play
from tests.postgres.differential.rules import RULES, rule_for
from tests.postgres.differential.scripts import as_text, parse
from tests.postgres.differential.verdicts import Judge
from tests.postgres.parallel import forced_url
from tests.postgres.tables import test_snapshots
from tests.postgres.tables.sessions import run
from tests.postgres.tiny import ROOT, tiny_cluster

from ourodb.testing.process import until

SEEDS = [("url", range(100, 108)), ("url", range(108, 116)), ("tiny_url", range(116, 124))]
"""The seeds of the mistakes run with tiny bounds too."""


@pytest.fixture(scope="module")
def planted_node(postgres_programs, tmp_path_factory):
    with tiny_cluster(sources=plant(tmp_path_factory.mktemp("planted"))) as ring:
        yield ring


@pytest.fixture(scope="module")
def planted(planted_node, plain_postgres):
    return Judge(planted_node.postgres_url(), plain_postgres.url(plain_postgres.new_database()))


@pytest.mark.gate
@pytest.mark.parametrize(("server", "seeds"), sampled(SEEDS, usual=SEEDS[:1]))
def test_seeds_give_postgresqls_outcomes(request, plain_url, server, seeds):
    judge, waits = Judge(request.getfixturevalue(server), plain_url), 0
    for seed in seeds:
        verdict = judge.verdict(script_of(seed))
        assert not verdict.difference, f"seed {seed}: {verdict.difference}"
        waits += verdict.counts["waits"]
    assert waits


@pytest.mark.parametrize(
    "seeds", [range(4), pytest.param(range(4, 100), marks=pytest.mark.soak)], ids=["few", "many"]
)
def test_access_paths_give_postgresqls_outcomes(tiny_url, plain_url, seeds):
    for seed in seeds:
        difference = Judge(tiny_url, plain_url).verdict(access_paths_of(seed)).difference
        assert not difference, f"seed {seed}: {difference}"


@pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, 40), marks=pytest.mark.soak)], ids=["few", "many"]
)
def test_long_values_give_postgresqls_outcomes(servers, plain_url, seeds):
    with balanced_url(servers.urls) as url:
        for seed in seeds:
            difference = Judge(url, plain_url).verdict(long_values_of(seed)).difference
            assert not difference, f"seed {seed}: {difference}"


@pytest.mark.gate("migration_of-seeds0", "script_of-seeds1")
@pytest.mark.parametrize(("generate", "seeds"), [(migration_of, [0, 2, 3, 4, 5, 7]), (script_of, [109])])
def test_sessions_on_different_servers_give_postgresqls_outcomes(servers, plain_url, generate, seeds):
    with balanced_url(servers.urls) as url:
        verdicts = {seed: Judge(url, plain_url).verdict(generate(seed)) for seed in seeds}
    assert not {seed: str(verdict.difference) for seed, verdict in verdicts.items() if verdict.difference}
    assert any(verdict.counts["waits"] for verdict in verdicts.values())


@pytest.mark.parametrize(
    ("server", "generate", "seeds"), [("tiny_url", access_paths_of, [4, 5]), ("url", script_of, [124, 125])]
)
def test_forced_parallel_plans_give_postgresqls_outcomes(
    request, plain_url, connect, server, generate, seeds
):
    url = request.getfixturevalue(server)
    for seed in seeds:
        difference = Judge(forced_url(url), plain_url).verdict(generate(seed)).difference
        assert not difference, f"seed {seed}: {difference}"
    workers = (
        "SELECT 1 FROM pg_stat_database WHERE datname = current_database() AND parallel_workers_launched > 0"
    )
    until(partial(run, connect(url), workers), lambda: "no plan has had a worker")


def test_behind_a_balancer_each_session_has_another_server(servers):
    with balanced_url(servers.urls) as url:
        outcomes = play(url, "\n".join(f"{session}> SHOW ourodb.server_number" for session in "ABC"))
    assert len(set(outcomes)) == 3


@pytest.mark.parametrize("seed", sorted({mistake.seed for mistake in MISTAKES}))
def test_a_mistakes_seed_passes_without_it(planted, seed):
    difference = planted.verdict(script_of(seed)).difference
    assert not difference, str(difference)


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake.name)
def test_a_seed_finds_the_mistake(planted, mistake):
    verdict = Judge(mistake.url(planted.url), planted.plain_url).verdict(script_of(mistake.seed))
    assert verdict.difference, f"look for another seed with --plant {mistake.name}"


def test_a_schedule_finds_a_hit_after_a_revoke(planted_node, connect):
    schedule = test_snapshots.test_a_revoke_after_the_first_check_hides_a_cached_row
    with planted_node.postgres_database() as url:
        schedule(url, connect)
    with (
        planted_node.postgres_database() as url,
        pytest.raises(AssertionError, match=r"\[\(7,\)\] == \[\]"),
    ):
        schedule(WARM_REVOKE.url(url), connect)


def test_shrinking_keeps_only_what_the_difference_needs(plain_url):
    steps = parse("SELECT 1\nCREATE TABLE t AS SELECT pg_backend_pid()\nSELECT 2\nTABLE t\nSELECT 3")
    judge = Judge(plain_url, plain_url)
    assert judge.shrink(steps, judge.verdict(steps).difference)[0] == [steps[1], steps[3]]


def test_a_saved_seed_replays_the_same_steps():
    for seed in range(20):
        saved = parse(as_text(script_of(seed)))
        assert list(map(vars, saved)) == list(map(vars, script_of(seed)))


def test_the_manual_states_each_rule():
    manual = " ".join((ROOT / "docs/reference/differences.md").read_text().split())
    assert not [rule.quotation for rule in RULES if rule.quotation not in manual]


@pytest.mark.parametrize(
    ("then", "is_explained"), [("", True), ("B> COMMIT\nB> BEGIN\nB> DELETE FROM t\n", False)]
)
def test_a_rule_needs_its_cause_in_an_overlapping_transaction(then, is_explained):
    steps = parse(f"B> BEGIN\nB> UPDATE t SET id = 2\n{then}DELETE FROM t")
    ours = Outcome(error="40001", message="Another transaction changed the row's primary key.")
    assert bool(rule_for(Difference(steps[-1], ours, Outcome("DELETE 0")), steps)) == is_explained
