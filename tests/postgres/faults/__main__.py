"""``python -m tests.postgres.faults FOLDER``: do faults lose anything, and how soon are clients back?"""

import argparse
import itertools
import sys
from pathlib import Path
from random import Random

from tests.harness import conda
from tests.postgres.faults.run import FAULTS, run

BACK_S_MAX = 15
PAUSED_S_MAX = 5

parser = argparse.ArgumentParser(prog="python -m tests.postgres.faults", description=__doc__)
parser.add_argument("folder", type=Path, help="a new folder for the logs")
parser.add_argument("--faults", type=int, default=50)
parser.add_argument("--kinds", nargs="+", choices=FAULTS, default=FAULTS)
parser.add_argument("--rate", type=int, default=20, help="transactions a second")
parser.add_argument("--seed", type=int, default=1)
options = parser.parse_args()
options.folder.mkdir(parents=True)
faults = list(itertools.islice(itertools.cycle(options.kinds), options.faults))
Random(options.seed).shuffle(faults)
outcome = run(
    conda.programs("postgresql"),
    options.folder,
    faults,
    rate=options.rate,
    seed=options.seed,
)
print(
    f"{len(faults)} faults, {outcome.commits} commits, {outcome.aborts} aborts, {outcome.migrations} migrations"
    f" ({outcome.migrations_met} tried twice at once), {outcome.ranges} ranges: nothing is lost, and clients were back"
    f" within {max(outcome.back_s):.1f} s"
)
print(f"{outcome.work}; the writes of the other machines paused for {max(outcome.paused_s):.1f} s at most")
if max(outcome.back_s) > BACK_S_MAX:
    sys.exit(f"clients must be back within {BACK_S_MAX} s")
if max(outcome.paused_s) > PAUSED_S_MAX:
    sys.exit(f"the other machines' writes must go on within {PAUSED_S_MAX} s")
