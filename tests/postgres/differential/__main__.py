"""Run seeded scripts on OuroDB and on a plain PostgreSQL 18; fail on a difference that the manual doesn't state."""

from __future__ import annotations

import argparse
import queue
import secrets
import shutil
import sys
import tempfile
import textwrap
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import conda
from tests.harness.authorities import hide_authorities
from tests.harness.balancer import balanced_url
from tests.harness.postgres import Postgres
from tests.postgres.differential.access_paths import access_paths_of
from tests.postgres.differential.generator import script_of
from tests.postgres.differential.gist import searches_of
from tests.postgres.differential.keys import keys_of
from tests.postgres.differential.long_values import long_values_of
from tests.postgres.differential.migrations import migration_of
from tests.postgres.differential.mistakes import MISTAKES, plant
from tests.postgres.differential.scripts import Step, as_text, parse
from tests.postgres.differential.verdicts import Judge, Verdict
from tests.postgres.parallel import FORCED
from tests.postgres.suites.servers import with_locales
from tests.postgres.tiny import tiny_cluster

from ourodb.postgres.programs import fetch_programs
from ourodb.testing import cluster
from ourodb.testing.ring import Ring

COMMAND = "python -m tests.postgres.differential"
REPORTS = Path("reports", "differential")
PROGRESS_SCRIPTS = 100
KINDS = {
    "access_paths": ("-paths", access_paths_of),
    "gist": ("-gist", searches_of),
    "keys": ("-keys", keys_of),
    "long_values": ("-long", long_values_of),
    "migrations": ("-migration", migration_of),
}
"""By their options: the mark in a saved script's name, and the generator."""
PLANTED = {mistake.name: mistake for mistake in MISTAKES}


def seeds(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def fresh(count: str) -> range:
    first = secrets.randbelow(10**9)
    return range(first, first + int(count))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(COMMAND, description=__doc__)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--fresh", type=fresh, dest="seeds", metavar="N", help="so many seeds, from a random one on"
    )
    what.add_argument("--seeds", type=seeds, metavar="A..B", help="with both ends; or one seed")
    what.add_argument("--replay", type=Path, nargs="+", metavar="FILE", help="saved scripts")
    parser.add_argument("--tiny", action="store_true", help="make the node's inner bounds tiny")
    parser.add_argument(
        "--three-servers", action="store_true", help="three nodes, and each session on another"
    )
    parser.add_argument("--spread", action="store_true", help="spread every table and index that can be")
    parser.add_argument("--parallel", action="store_true", help="force parallel plans on OuroDB")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument(
        "--gist", action="store_true", help="scripts of searches by GiST indexes; needs PostGIS"
    )
    kind.add_argument(
        "--access-paths", action="store_true", help="scripts of searches and joins by many plans"
    )
    kind.add_argument(
        "--keys", action="store_true", help="scripts of pages by keys of many types and locales"
    )
    kind.add_argument(
        "--long-values", action="store_true", help="scripts of values up to 5 MB, and of slices"
    )
    kind.add_argument(
        "--migrations", action="store_true", help="scripts of DDL, privileges, sequences and advisory locks"
    )
    parser.add_argument("--jobs", type=int, default=4, metavar="N", help="scripts at once")
    parser.add_argument("--no-shrink", action="store_true", help="save differing scripts whole")
    parser.add_argument(
        "--plant", choices=PLANTED, metavar="NAME", help="a mistake of mistakes.py, with tiny bounds"
    )
    given = parser.parse_args()
    if given.jobs < 1 or not (given.seeds or given.replay):
        parser.error("a run needs at least one job and one seed")
    if given.gist and (given.tiny or given.plant):
        parser.error("PostGIS takes too long to install under tiny bounds: run --gist without them")
    return given


@contextmanager
def nodes(given: argparse.Namespace) -> Iterator[Ring]:
    count = 3 if given.three_servers else 1
    if given.plant:
        with (
            tempfile.TemporaryDirectory() as folder,
            tiny_cluster(count, sources=plant(Path(folder))) as ring,
        ):
            yield ring
    else:
        with tiny_cluster(count) if given.tiny else cluster(nodes=count, postgres=True) as ring:
            yield ring


@contextmanager
def judges(given: argparse.Namespace) -> Iterator[queue.SimpleQueue[Judge]]:
    """One for each job."""
    server = Postgres(programs=conda.programs("postgresql"), autovacuum="on", shared_preload_libraries="")
    with (
        nodes(given) as ring,
        with_locales(server, ["en_US"]) if given.keys else server as plain,
        ExitStack() as balancers,
    ):
        idle = queue.SimpleQueue()
        for _ in range(given.jobs):
            name = plain.new_database()
            ring.psql(f"CREATE DATABASE {name}")
            if given.spread:
                ring.psql(f"ALTER DATABASE {name} SET ourodb.spread_new = on")
            for setting, value in FORCED.items() if given.parallel else ():
                ring.psql(f"ALTER DATABASE {name} SET {setting} = {value}")
            url = ring.postgres_url(name)
            if given.three_servers:
                urls = [ring.postgres_url(name, node=node.number) for node in ring.nodes]
                url = balancers.enter_context(balanced_url(urls))
            idle.put(Judge(PLANTED[given.plant].url(url) if given.plant else url, plain.url(name)))
        try:
            yield idle
        finally:
            for node in ring.nodes:
                shutil.copy(node.log_path, REPORTS)


def save(path: Path, steps: list[Step], finding: object, given: argparse.Namespace) -> str:
    options = f" --plant {given.plant}" if given.plant else " --tiny" * given.tiny
    options += (
        " --three-servers" * given.three_servers + " --spread" * given.spread + " --parallel" * given.parallel
    )
    head = textwrap.indent(f"{COMMAND}{options} --replay {path}\n{finding}\n", "-- ")
    path.write_text(head + as_text(steps))
    return head


def examine(source: int | Path, idle: queue.SimpleQueue[Judge], given: argparse.Namespace) -> Verdict:
    """Judge a seed or a file. A crash or a hang saves the script too, and ends the run."""
    if isinstance(source, Path):
        steps, path = parse(source.read_text()), REPORTS / f"{source.stem}-again.txt"
    else:
        chosen = [each for option, each in KINDS.items() if getattr(given, option)]
        kind, generate = chosen[0] if chosen else ("", script_of)
        kind += "-tiny" * given.tiny + "-three" * given.three_servers + "-spread" * given.spread
        kind += "-parallel" * given.parallel
        steps = generate(source)
        path = REPORTS / f"seed-{source}{kind}.txt"
    judge = idle.get()
    try:
        verdict = judge.verdict(steps)
        if verdict.difference and given.no_shrink:
            print(save(path, steps, verdict.difference, given), flush=True)
        elif verdict.difference:
            save(path, *judge.shrink(steps, verdict.difference), given)
            print(path.read_text(), flush=True)
    except Exception as error:
        print(save(path, steps, repr(error), given), flush=True)
        raise
    finally:
        idle.put(judge)
    return verdict


def main() -> None:
    given = arguments()
    fetch_programs()
    hide_authorities()
    REPORTS.mkdir(parents=True, exist_ok=True)
    sources = given.seeds or given.replay
    if given.seeds:
        print(f"seeds {sources[0]}..{sources[-1]}", flush=True)
    counts = Counter(scripts=0, unexplained=0)
    with judges(given) as idle, ThreadPoolExecutor(given.jobs) as pool:
        for verdict in pool.map(lambda source: examine(source, idle, given), sources):
            counts.update(verdict.counts, scripts=1, unexplained=int(verdict.difference is not None))
            if counts["scripts"] % PROGRESS_SCRIPTS == 0 or counts["scripts"] == len(sources):
                print(", ".join(f"{count:,} {name}" for name, count in counts.items()), flush=True)
    if counts["unexplained"]:
        sys.exit(f"verdict: failed; the scripts are in {REPORTS}")
    print("verdict: ok")


if __name__ == "__main__":
    main()
