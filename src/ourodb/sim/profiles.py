"""Derives a run's default parameters, its *profile*, from its seed.

A sweep should cover many corners, so each seed has its own workload, size, layout, replication factor, limits, faults
and pace, and the seed alone replays the run.

Each parameter has its own random stream, so setting one explicitly leaves the others unchanged.
Choices from lists that grow use ``Chance.bid``: a new workload or kind of fault takes over some seeds and leaves the
rest unchanged.

Contradictory parameters are never drawn. A store that syncs periodically gets no power loss, in which it may lose plain
writes by design. Clients are pinned to one of two data centres, at LOCAL_QUORUM, only in workloads that model that
level, and mostly with three nodes a data centre, so that a quorum survives the loss of one. Keyspaces with leaders are
drawn only for workloads that set no timestamps, and without faults that move their rows.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import fields
from typing import Any, Final

from ourodb.base import limits
from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.sim.chance import Chance
from ourodb.sim.faults.kinds import FAULTS
from ourodb.sim.knobs import KNOBS, LOCAL, OF_SEAT, draw_limits, format_limits
from ourodb.sim.machine import HEAL_AFTER_S
from ourodb.sim.run import LOCAL_QUORUM, QUORUM, Plan
from ourodb.sim.workloads import WORKLOADS
from ourodb.sim.workloads.sides import SINGLE, TO_SIDES, TO_SINGLE

SECONDS: Final = (2.0, 3.0, 4.0, 6.0)
QUIET_SECONDS: Final = 4.0
GAPS_MS_MAX: Final = (500, 1_500, 4_000)
HEAL_SOON_S: Final = 20
"""Longer than any temporary fault keeps a machine down."""
ARCHIVE_BYTES_MAX: Final = (0, 8_000, limits.ARCHIVE_BYTES_MAX)
RANGE_ENTRIES_MAX: Final = (8, 64, limits.RANGE_LOG_ENTRIES_MAX)
SYNC_PERIOD_MS: Final = 1_000
NODES_OF_DATA_CENTERS: Final = (4, 5, 6, 6)
FACTORS: Final = (3, 3, 3, 4, 5, 6, 6)
"""A run with fewer nodes has a replica on each."""
PINS: Final = (0, 0, 0, 0, 0, 0, 1, 2, 4)
DISTANT_ONE_IN: Final = 5
ROUND_TRIPS_MS: Final = (10, 40, 100, 150, 300)
LINKS_KBIT: Final = (0, 500, 2_000, 20_000)
DISTANT_SECONDS: Final = 8.0
"""Clients of distant nodes need longer for as many operations, and contended transactions longer still."""
OUTAGE_ONE_IN: Final = 6
OUTAGE_DAYS: Final = (1, 11, 11, 40)
"""Hints last three hours, and gc grace is ten days."""

HARMFUL_TO_UNSYNCED: Final = ("power", "blackout", "new-disk", "fsync", "leave", "death", "replace")
"""Faults that may lose unsynced writes. After a failed fsync their state is unknown. A node that leaves or dies may
come back, if its cluster kept it.
"""

HARMLESS_TO_UNSYNCED: Final = tuple(kind for kind in FAULTS if kind not in HARMFUL_TO_UNSYNCED)
"""Faults that keep all accepted writes, synced or not: a full or stalling disk only refuses new ones, and a clean
restart syncs first.
"""

DRAWN: Final = (*WORKLOADS, "backup")
"""The workloads that seeds draw by default."""
LED: Final = (
    "backup",
    "register",
    "append",
    "set",
    "counter",
    "deletion",
    "monotonic",
    "indexed",
    "columns",
    "feed",
    "snapshot",
)
"""Workloads that set no timestamps, and so can run in a keyspace with leaders."""
SEATED: Final = ("open", "change-log")
"""Workloads whose clients ask gateways."""
ONLY_LED: Final = ("transaction", "pairs", "pairs-at-one", "namesakes", *SEATED)
"""Workloads that need a keyspace with leaders."""
BUNDLED: Final = ("set", "deletion", "monotonic", "pairs", "feed")
"""Workloads with statements that run in bundles. Only their clients are drawn with several threads."""
THREADS: Final = (1, 3, 5)
NEEDED_KNOBS: Final = {"snapshot": ("CHUNK_ROWS_MAX",)}
"""The small limits without which a workload checks little."""


def drawn(seed: int, *, workloads: Sequence[str] = DRAWN, **said: Any) -> Plan:
    """Return the plan of a seed.

    Args:
        workloads: the workloads to draw from.
        said: fields of ``Plan`` that are set instead of drawn.

    Raises:
        ValueError: none of the workloads supports the given level.
    """
    level = said.get("level", QUORUM)
    is_local = level == LOCAL_QUORUM
    if level != QUORUM:
        knowing = TO_SIDES if is_local else TO_SINGLE
        workloads = [name for name in workloads if name in knowing]
        if not workloads:
            raise ValueError(f"at {level} there are the workloads {', '.join(knowing)}")
    if said.get("consistency") == GLOBAL:
        workloads = [name for name in workloads if name in (*LED, *ONLY_LED)] or workloads
    elif said.get("consistency") == EVENTUAL:
        workloads = [name for name in workloads if name not in ONLY_LED] or workloads
    profile = Chance.of_seed(seed).child("profile")
    traits: dict[str, Any] = {
        "workload": profile.child("workload").bid(workloads),
        "nodes": profile.child("nodes").choice((3, 3, 3, 4, 5, 6)),
        "data_centers": 2 if is_local else profile.child("data centres").choice((1, 1, 1, 2)),
        "racks": profile.child("racks").choice((1, 1, 2, 3)),
        "clients": profile.child("clients").between(2, 4),
        "seconds": profile.child("seconds").choice(SECONDS),
        "quiet_seconds": QUIET_SECONDS,
        "gap_ms_max": profile.child("gap").choice(GAPS_MS_MAX),
        "heal_after_s": HEAL_SOON_S if profile.child("healing").one_in(3) else HEAL_AFTER_S,
        "range_entries_max": profile.child("range entries").choice(RANGE_ENTRIES_MAX),
        "archive_bytes_max": profile.child("archive").choice(ARCHIVE_BYTES_MAX),
        "sync_period_ms": SYNC_PERIOD_MS if profile.child("sync").one_in(6) else None,
        "factor": profile.child("factor").choice(FACTORS),
    }
    if "consistency" not in said:
        fits = traits["workload"] in LED and traits["sync_period_ms"] is None and level == QUORUM
        is_led = fits and "faults" not in said and profile.child("consistency").one_in(3)
        traits["consistency"] = GLOBAL if is_led or traits["workload"] in ONLY_LED else EVENTUAL
    if said.get("consistency", traits.get("consistency")) == GLOBAL:
        traits |= {"data_centers": 1, "heal_after_s": HEAL_AFTER_S, "sync_period_ms": None}
        if traits["workload"] in SEATED:
            # Its keyspace is the seat's, which has three replicas and no spans.
            traits |= {"factor": 3, "clients": traits["clients"] + 3}
        else:
            traits |= _pinned(profile.child("pins"), said)
    if profile.child("distant").one_in(DISTANT_ONE_IN):
        traits["round_trip_ms"] = profile.child("round trip").choice(ROUND_TRIPS_MS)
        traits["link_kbit"] = profile.child("link").choice(LINKS_KBIT)
        if traits["round_trip_ms"] >= 100 and traits["data_centers"] == 1:
            traits["seconds"] = DISTANT_SECONDS * (3 if traits["workload"] == "transaction" else 1)
    if said.get("workload", traits["workload"]) == "machines":
        traits |= _of_machines(profile.child("machines"))
    traits |= said
    if "level" not in said:
        knows = traits["workload"] in TO_SIDES and traits["data_centers"] > 1 and not traits.get("pins")
        traits["level"] = LOCAL_QUORUM if knows and profile.child("level").one_in(2) else QUORUM
        fits = traits["workload"] in TO_SINGLE and traits["consistency"] == EVENTUAL
        if fits and traits["level"] == QUORUM and profile.child("single").one_in(2):
            traits["level"] = profile.child("which single").choice(SINGLE)
    if traits["level"] == LOCAL_QUORUM and "nodes" not in said:
        traits["nodes"] = profile.child("nodes of data centres").choice(NODES_OF_DATA_CENTERS)
    if "threads" not in said and traits["workload"] in BUNDLED:
        traits["threads"] = profile.child("threads").choice(THREADS)
    among: Collection[str] = LOCAL if traits["data_centers"] > 1 or traits.get("round_trip_ms") else KNOBS
    if traits["workload"] not in SEATED:
        among = tuple(name for name in among if name not in OF_SEAT)
    needed = NEEDED_KNOBS.get(traits["workload"], ())
    traits.setdefault("small_limits", draw_limits(profile.child("limits"), among, needed))
    if traits["consistency"] == EVENTUAL and profile.child("outage").one_in(OUTAGE_ONE_IN):
        traits.setdefault("outage_days", profile.child("outage days").choice(OUTAGE_DAYS))
    if "faults" not in traits:
        traits["faults"] = _faults(profile.child("faults"), traits["sync_period_ms"] is not None)
    return Plan(seed, **traits)


def _of_machines(chance: Chance) -> dict[str, Any]:
    """The workload ``machines`` brings its own faults, and takes ``nodes`` for its number of machines."""
    return {
        "nodes": chance.choice((3, 3, 4, 4, 5)),
        "data_centers": 1,
        "racks": chance.choice((1, 3, 3)),
        "factor": 3,
        "clients": 4,
        "leisure": 30,
        "seconds": 6.0,
        "quiet_seconds": 1.0,
        "consistency": EVENTUAL,
        "heal_after_s": HEAL_AFTER_S,
        "sync_period_ms": None,
        "round_trip_ms": 0,
        "link_kbit": 0,
        "outage_days": 0,
        "small_limits": (("MOVE_DOWN_MS", 4_000),),
        "faults": chance.choice(((), ("reset", "slow"))),
    }


def _pinned(chance: Chance, said: dict[str, Any]) -> dict[str, Any]:
    """The layout of a run with pins: two data centres, and nodes to which replicas can move."""
    pins = chance.choice(PINS)
    is_free = not said.keys() & {"faults", "data_centers", "level"}
    if not said.get("pins", is_free and pins):
        return {}
    return {
        "pins": pins,
        "data_centers": 2,
        "nodes": chance.choice(NODES_OF_DATA_CENTERS),
        "factor": 3,
    }


def command(plan: Plan) -> str:
    """The command line that replays a plan."""
    usual = drawn(plan.seed)
    said: dict[str, Any] = {}
    if plan.consistency == GLOBAL:
        said["consistency"] = GLOBAL
        usual = drawn(plan.seed, **said)
        if plan.pins or usual.pins:
            said["pins"] = plan.pins
            usual = drawn(plan.seed, **said)
    # The draws of other parameters depend on these, so a replay needs the same values, drawn or given.
    for field in ("workload", "consistency", "data_centers", "level", "sync_period_ms", "round_trip_ms"):
        if getattr(plan, field) != getattr(usual, field):
            said[field] = getattr(plan, field)
            usual = drawn(plan.seed, workloads=[plan.workload], **said)
    options = [f"--seed {plan.seed}"]
    for field, option in OPTIONS.items():
        value = getattr(plan, field)
        if field in said or value != getattr(usual, field):
            options.append(f"{option} {_shown(field, value)}")
    return " ".join(["python -m ourodb.sim", *options])


def _shown(field: str, value: Any) -> str:
    if field == "strikes":
        return "all" if value is None else ",".join(map(str, value)) or "none"
    if field == "faults":
        return "all" if set(value) == set(FAULTS) else ",".join(value) or "none"
    if field == "small_limits":
        return format_limits(value)
    if field == "sync_period_ms":
        return "none" if value is None else str(value)
    return str(value)


OPTIONS: Final = {
    field.name: f"--{field.name.replace('_', '-')}"
    for field in fields(Plan)
    if field.name not in ("seed", "story")
} | {"data_centers": "--dcs"}
"""The command-line option for each field of ``Plan``."""


def _faults(chance: Chance, keeps_to_unsynced: bool) -> tuple[str, ...]:
    kinds = tuple(HARMLESS_TO_UNSYNCED if keeps_to_unsynced else FAULTS)
    drawn = chance.child("how many").below(8)
    if drawn == 0:
        return ()
    if drawn < 4:
        return kinds
    return tuple(kind for kind in kinds if chance.child(kind).one_in(3)) or kinds
