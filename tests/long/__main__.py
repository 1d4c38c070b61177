"""Run the long tests of the areas that the changes touch. ``make long`` calls this, in the project's folder."""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from tests.harness import released
from tests.long import changes, plan
from tests.long.areas import AREAS, chosen_by
from tests.long.journal import BEGUN, FAILED, PASSED, Journal

JOURNAL = Journal(Path("reports/long/journal.jsonl"))
SIDE_BY_SIDE = 2


def arguments():
    parser = argparse.ArgumentParser("python -m tests.long", description=__doc__)
    parser.add_argument("areas", nargs="*", choices=["all", *AREAS], help="instead of those of the changes")
    parser.add_argument("--base", help="the commit since which changes count")
    parser.add_argument(
        "--failed", action="store_true", help="keep all passes, although the sources have changed"
    )
    parser.add_argument("--list", action="store_true", help="only say what would run")
    return parser.parse_args()


def chosen_areas(given):
    if given.areas:
        return [area for area in AREAS if {area, "all"} & set(given.areas)]
    base = given.base or changes.usual_base(list(released.VERSIONS)[-1])
    try:
        changed = changes.changed_since(base)
    except subprocess.CalledProcessError as error:
        sys.exit(f"git can't compare with {base}; give BASE=COMMIT or AREAS=all. {error.stderr}")
    print(f"{len(changed)} paths have changed since {base}")
    return chosen_by(changed)


def make(*words):
    """Whether it has succeeded. Options for pytest from outside could leave out tests of a check that then passes."""
    command = ["make", "--no-print-directory", "PYTEST_ARGS=", "PYTEST_ADDOPTS=", *words]
    code = subprocess.run(command, check=False).returncode
    # Python raises Ctrl-C only in the main thread, and the others mustn't note it as a failure.
    if code == -signal.SIGINT:
        raise KeyboardInterrupt
    return code == 0


def run_target(target, files):
    if files:
        listed = JOURNAL.path.with_name(f"{target}.txt")
        listed.write_text("\n".join(files))
        make(target, f"FILES=--journal={JOURNAL.path} @{listed}")
    else:
        JOURNAL.note(target, PASSED if make(target) else FAILED)


def run(runs):
    """The runs with several workers go first, in turn. The others need about one core each."""
    if not make("long-setup"):
        return
    for target in plan.ON_ALL_CORES:
        if target in runs:
            run_target(target, runs[target])
    others = [target for target in runs if target not in plan.ON_ALL_CORES]
    with ThreadPoolExecutor(SIDE_BY_SIDE) as threads:
        list(threads.map(lambda target: run_target(target, runs[target]), others))


def main():
    given = arguments()
    areas, commit = chosen_areas(given), changes.commit()
    checks = plan.checks_of(areas)

    def unpassed():
        entries = JOURNAL.read()
        return [one for one in checks if plan.state_of(one, entries, after_mend=given.failed) != PASSED]

    due = unpassed()
    print(
        f"areas: {', '.join(areas) or 'none'}; {len(due)} of {len(checks)} checks have yet to pass",
        flush=True,
    )
    if given.list:
        print(*(check.name for check in due), sep="\n")
        return 0
    for check in due:
        JOURNAL.note(check.name, BEGUN, hash=check.hash, commit=commit)
    if due:
        with suppress(KeyboardInterrupt):
            run(plan.runs_of(check.name for check in due))
    entries = JOURNAL.read()
    print()
    for check in due:
        if entries[check.name]["state"] == FAILED:
            print(f"failed: {check.name}")
    print(plan.verdict(commit, AREAS, checks, entries, after_mend=given.failed))
    return bool(unpassed())


if __name__ == "__main__":
    sys.exit(main())
