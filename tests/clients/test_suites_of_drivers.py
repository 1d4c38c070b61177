"""The integration tests that gocql 1 and 2 bring along, against a ring of three.

If this fails, the ring does something that the makers of a driver don't expect of Apache Cassandra. Go fetches the
versions that ``go1`` and ``go2`` name.
"""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
from tests.clients import GO_FLAGS, GO_MODULES, GO_VARIABLES, output_of
from tests.harness.ring import Ring

pytestmark = [
    pytest.mark.slow,
]

HERE = Path(__file__).parent
RUN_S = 1_500


NOT_RUN = "^(TestDocker|TestDiscoverViaProxy)$"
"""The first starts a Cassandra in a container; the second needs the first node at 127.0.0.1:9042."""

OF_JAVA_FUNCTIONS = {"TestAggregateMetadata", "TestFunctionMetadata", "TestKeyspaceMetadata"}
OF_A_SPECIAL_START = {"TestCustomPayloadMessages", "TestCustomPayloadValues", "TestWriteFailure"}
OF_SCHEMA_EVENTS = {
    "TestSchemaEvents",
    "TestSchemaEvents/user-defined-aggregate",
    "TestSchemaEvents/user-defined-function",
}
FAILING = {
    ("go1", "cassandra"): OF_JAVA_FUNCTIONS,
    ("go2", "cassandra"): OF_JAVA_FUNCTIONS | OF_SCHEMA_EVENTS,
    ("go1", "integration"): OF_A_SPECIAL_START | {"TestUDF"},
    ("go2", "integration"): OF_A_SPECIAL_START | {"TestUDF"},
}
"""By driver and build tag; docs/cql/clients.md says why."""
USUAL = {("go1", 4, "integration"), ("go2", 5, "cassandra")}
"""Each driver, version and tag once: gocql 2 has inherited the tests of gocql 1."""


@pytest.mark.timeout(2 * RUN_S)
@pytest.mark.parametrize(
    ("driver", "version", "tag"),
    [
        pytest.param(*way, tag, marks=() if (*way, tag) in USUAL else pytest.mark.soak)
        for way in [("go1", 4), ("go2", 4), ("go2", 5)]
        for tag in ("cassandra", "integration")
    ],
)
def test_the_suite_of_gocql(driver: str, version: int, tag: str, tmp_path: Path) -> None:
    module = output_of(["go", "mod", "download", "-json", GO_MODULES[driver]], HERE / driver)
    sources, suite = Path(json.loads(module)["Dir"]), tmp_path / "suite"
    build = ["go", "test", "-c", *GO_FLAGS, "-vet=off", "-tags", f"{tag} gocql_debug", "-o", suite, "."]
    output_of(build, sources, **GO_VARIABLES)
    with Ring(tmp_path / "ring") as ring:
        hosts = ",".join(node.host for node in ring.start().nodes)
        options = (
            f"-cluster={hosts} -clusterSize=3 -rf=3 -proto={version} -gocql.cversion=5.0.0 -gocql.timeout=60s"
        )
        done = subprocess.run(
            [suite, "-test.v", f"-test.skip={NOT_RUN}", *options.split()],
            cwd=sources,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=RUN_S,
            check=False,
        )
    print(done.stdout)
    assert re.search(r"^(PASS|FAIL)$", done.stdout, re.MULTILINE), "the suite didn't come to its end"
    assert set(re.findall(r"^ *--- FAIL: (\S+)", done.stdout, re.MULTILINE)) == FAILING[driver, tag]
