"""``python -m tests.postgres.standby FOLDER``: is a standby always right, and what does the loss of a region cost?"""

import argparse
import itertools
import sys
from pathlib import Path
from random import Random

from tests.harness import conda
from tests.postgres.faults.run import FAULTS
from tests.postgres.standby.soak import Size, run

LOST_S_MAX = 2

parser = argparse.ArgumentParser(prog="python -m tests.postgres.standby", description=__doc__)
parser.add_argument("folder", type=Path, help="a new folder for the logs")
parser.add_argument("--rounds", type=int, default=len(FAULTS), help="each has a fault on either cluster")
parser.add_argument("--kinds", nargs="+", choices=FAULTS, default=FAULTS)
parser.add_argument("--seed", type=int, default=1)
options = parser.parse_args()
options.folder.mkdir(parents=True)
dice, count = Random(options.seed), len(options.kinds)
rounds = zip(*(itertools.cycle(dice.sample(options.kinds, count)) for _ in range(2)), strict=True)
size = Size(3, list(itertools.islice(rounds, options.rounds)), teller_pause_s=0.1, heavy_pause_s=6)
outcome = run(conda.programs("postgresql"), options.folder, size, options.seed)
print(
    f"The standby's {outcome.snapshots} snapshots showed {outcome.states} states, and the primary had each of them."
    f" The loss of the primary cost {outcome.lost_s:.2f} s. These steps survived: {outcome.steps}"
)
if outcome.lost_s > LOST_S_MAX:
    sys.exit(f"at most the last {LOST_S_MAX} s may be lost")
