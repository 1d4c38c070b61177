"""Vector indexes follow writers, snapshots and rollbacks. If this fails, a search shows rows that a scan would not."""

import pytest
from psycopg2.extensions import make_dsn
from tests.harness.balancer import balanced_url
from tests.postgres.differential.comparison import assert_same
from tests.postgres.differential.vectors import WITHOUT_INDEXES, vector_script_of
from tests.postgres.indexes.vectors import install_vectors

SOAK = pytest.mark.soak


def assert_seed(url, plain_url, connect, seed):
    for each in (url, plain_url):
        install_vectors(connect(each))
    assert_same(url, make_dsn(plain_url, options=WITHOUT_INDEXES), vector_script_of(seed))


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=SOAK) for seed in range(2, 20))])
def test_seeds_on_different_servers(servers, plain_url, connect, seed):
    with balanced_url(servers.urls) as url:
        assert_seed(url, plain_url, connect, seed)


@SOAK
def test_a_seed_with_tiny_bounds(tiny_url, plain_url, connect):
    assert_seed(tiny_url, plain_url, connect, 0)
