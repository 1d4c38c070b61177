"""Measures all figures of the README and docs/benchmarks.md, and writes them there. It needs an idle machine.

    make figures
    make figures FIGURES_ARGS="--only bulk cql"

Each part runs one benchmark in a process of its own. As soon as a part ends, its rows are saved in docs/figures, and
the pages are written from all saved rows. If a part fails, the pages show the rows that it had finished, and say so; a
part without any keeps its earlier figures. The other parts still run, and the exit code is 1.

It needs `ouro install-postgres`, and for the part cql the JDK 11 or 17 and Maven.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks import ROOT
from benchmarks.figures import pages
from benchmarks.figures.measurement import Measurement, Row
from benchmarks.harness.nodes import compiled_build
from ourodb.cli.bench.run import environment
from ourodb.postgres.library import COMPILER_VARIABLE

STOP_S_MAX: Final = 30.0
"""A benchmark whose time is up gets so long to stop its servers."""
TRIAL: Final = ROOT / "reports" / "trial"


class Part(NamedTuple):
    """A benchmark that prints an object of JSON for each row.

    Attributes:
        words: the arguments of ``python -m benchmarks``.
        trial_words: further arguments, which make the benchmark tiny.
    """

    words: str
    trial_words: str


PARTS: Final = {
    "costs": Part("sql_costs --json", "--scale 0.02 --only point,tpcc,delete-many"),
    "bulk": Part("bulk --rows 500000", "--rows 2000"),
    "failure": Part("restarts --pauses --scale 6", "--scale 1"),
    "stale": Part("sql_costs --json --only point,stale-point", "--scale 0.02"),
    "log": Part("change_log", "--scale 0.05 --pairs 1 --kills 1"),
    "standby": Part("standby", "--seconds 3 --rows 2000"),
    "cql": Part("versus a c --rows 200000 --seconds 5", "--rows 2000 --seconds 1 --runs 2 --warm-up 1"),
    "shop": Part("scale_out --only shop --rounds 2 --json", "--scale 0.02 --machines 3 --clients 2"),
    "tpcc": Part("scale_out --only tpcc --rounds 2 --json", "--scale 0.02 --machines 3 --clients 2"),
}
PART_MINUTES_MAX: Final = 12
"""A part that hangs must leave time for the others."""


def run_benchmark(words: list[str], seconds_max: float) -> tuple[list[Row], bool]:
    """Return the benchmark's rows, and whether it has ended well and in time."""
    # A developer's compiler would build the extension anew, usually with assertions and without optimizing.
    variables = {name: value for name, value in os.environ.items() if name != COMPILER_VARIABLE}
    command = [sys.executable, "-m", "benchmarks", *words]
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen(command, cwd=ROOT, env=variables, stdout=output) as benchmark:
            try:
                benchmark.wait(seconds_max)
            except subprocess.TimeoutExpired:
                print(f"figures: stopping {words[0]} after {seconds_max:.0f} s", file=sys.stderr)
            finally:
                stop(benchmark)
        output.seek(0)
        return [json.loads(line) for line in output if line.startswith("{")], benchmark.returncode == 0


def stop(benchmark: subprocess.Popen[bytes]) -> None:
    benchmark.terminate()
    try:
        benchmark.wait(STOP_S_MAX)
    except subprocess.TimeoutExpired:
        benchmark.kill()


def product_commit() -> str:
    """The last commit that has changed what the nodes are built from."""

    def git(*words: str) -> str:
        command = ["git", *words, "--", "src", "setup.py", "pyproject.toml"]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    commit = git("log", "-1", "--format=%H")[:8] or "unknown"
    return f"{commit} with changes" if git("status", "--short") else commit


def measure(name: str, words: str, seconds_max: float, root: Path) -> bool:
    """Run a part, and write its figures into the pages below ``root``. Return whether it is complete."""
    command, commit = f"python -m benchmarks {words}", product_commit()
    print(f"== {name}: {command}")
    rows, is_complete = run_benchmark(words.split(), seconds_max)
    # The cost of a wrong answer is no figure.
    rows = [row for row in rows if not row.get("difference")]
    if rows:
        hardware = "{cores_usable} cores of {cpu} with {memory_mib:,} MiB".format(**environment())
        Measurement(command, commit, hardware, is_complete, rows).save(pages.file_of(root, name))
        try:
            pages.write(root)
        except Exception:
            # The rows are saved, so --write can make up for this. The other parts must still be measured.
            traceback.print_exc()
            return False
    return is_complete and bool(rows)


def copy_pages(root: Path) -> None:
    for page in pages.PAGES:
        (root / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / page, root / page)


def main(parser: argparse.ArgumentParser) -> str | None:
    add = parser.add_argument
    add("--only", nargs="+", choices=list(PARTS), default=list(PARTS), help="these parts, in this order")
    add("--minutes", type=float, default=60, help="stop measuring after so long")
    add("--trial", action="store_true", help="tiny sizes; write to copies of the pages in reports/trial")
    add("--write", action="store_true", help="measure nothing; write the pages from the saved rows")
    arguments = parser.parse_args()
    root = TRIAL if arguments.trial else ROOT
    if arguments.trial:
        copy_pages(root)
    if arguments.write:
        pages.write(root)
        return None
    compiled_build()
    end_s, failed = time.monotonic() + 60 * arguments.minutes, []
    for name in arguments.only:
        part, began_s = PARTS[name], time.monotonic()
        words = f"{part.words} {part.trial_words}" if arguments.trial else part.words
        seconds_max = min(end_s - began_s, 60 * PART_MINUTES_MAX)
        if seconds_max <= 0 or not measure(name, words, seconds_max, root):
            failed.append(name)
        print(
            f"== {name}: {'failed' if name in failed else 'written'} after {time.monotonic() - began_s:.0f} s"
        )
    return f"figures: some parts have failed; repeat them with --only {' '.join(failed)}" if failed else None
