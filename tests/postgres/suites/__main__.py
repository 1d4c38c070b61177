"""Run other projects' tests on three nodes beside a plain PostgreSQL 18; fail on a crash or an unknown difference."""

from __future__ import annotations

import argparse
import json
import os
import sys
from contextlib import nullcontext
from pathlib import Path

from tests.harness.authorities import hide_authorities
from tests.postgres.suites import (
    django,
    isolation,
    regression,
    searches,
    serializable,
    short_regression,
    sqlalchemy,
)
from tests.postgres.suites.servers import SANITIZING_COMPILER, Server, own_nodes

from ourodb.postgres.programs import fetch_programs

SUITES = {
    "regression": regression,
    "searches": searches,
    "isolation": isolation,
    "serializable": serializable,
    "django": django,
    "sqlalchemy": sqlalchemy,
}
REPORTS = Path("reports", "suites")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m tests.postgres.suites", description=__doc__)
    parser.add_argument("suites", nargs="*", help=f"of {', '.join(SUITES)}; all by default")
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME", help="as the report names them")
    parser.add_argument("--range-mb", type=int, default=2, help="the size at which ranges split")
    server = parser.add_mutually_exclusive_group()
    server.add_argument("--url", help="a superuser's, of a server for tests: suites drop databases and roles")
    server.add_argument("--sanitizers", action="store_true", help="build the extension with ASan and UBSan")
    parser.add_argument(
        "--tiny", action="store_true", help="tiny inner bounds, and short tables for regression"
    )
    parser.add_argument("--parallel", action="store_true", help="force parallel plans on OuroDB")
    given = parser.parse_args()
    if (given.tiny or given.parallel) and given.url:
        parser.error("--tiny and --parallel need nodes of their own, so they can't go with --url")
    if not set(given.suites) <= set(SUITES):
        parser.error(f"the suites are {', '.join(SUITES)}")
    if given.only and len(given.suites) != 1:
        parser.error("--only needs exactly one suite before it")
    return given


def holds(name: str, given: argparse.Namespace) -> bool:
    suite = short_regression if given.tiny and name == "regression" else SUITES[name]
    marks = "-sanitizers" * given.sanitizers + "-tiny" * given.tiny
    folder = REPORTS / (name + marks + "-parallel" * given.parallel)
    folder.mkdir(parents=True, exist_ok=True)
    plain = suite.baseline(given.only)
    print(f"{name} on OuroDB", flush=True)
    nodes = own_nodes(given.range_mb, folder, is_tiny=given.tiny, is_parallel=given.parallel)
    with nullcontext(Server(given.url)) if given.url else nodes as server:
        ours = suite.run(server, given.only)
        (folder / "outcomes.json").write_text(json.dumps(ours, indent=0))
    verdict = suite.judge(plain, ours)
    head = "\n".join([f"{name}: {verdict}", *server.faults])
    (folder / "differences.txt").write_text("\n\n".join([head, *verdict.differences, ""]), errors="replace")
    print(f"{head}\nThe differences are in {folder / 'differences.txt'}", flush=True)
    return verdict.holds and not server.faults


def main() -> None:
    given = arguments()
    fetch_programs()
    hide_authorities()
    if given.sanitizers:
        os.environ["OURODB_CC"] = SANITIZING_COMPILER
    if failed := [name for name in given.suites or SUITES if not holds(name, given)]:
        sys.exit(f"verdict: failed: {', '.join(failed)}")
    print("verdict: ok")


if __name__ == "__main__":
    main()
