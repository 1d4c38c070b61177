"""Judges a journal: nothing is lost, everything took place, and the spared node doesn't grow in the second half.

Memtables, logs and data files fill and empty all the time, so two single samples prove nothing. The verdict compares
the mean of the last eighth of the run with that of the eighth before its middle. These lie half of the run apart, and
each has one cycle of all faults and chores. Every file counts, the write-ahead logs too. Latencies are compared
between the second eighth and the last.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from statistics import fmean, median

from tests.soak.journal import Entry, of_kind
from tests.soak.meter import answered, p99_ms

LOAD_SHARE = 0.5
"""Of what the cluster can take."""
ANSWERED_SHARE_MIN = 0.9
"""Of that load. A client waits for its answers, so a slow cluster would get less load, and look fast."""
SLOWDOWN_MAX = 1.5
LATENCY_WINDOWS = ((1 / 8, 2 / 8), (7 / 8, 1))
GROWTH_MAX = 0.05
GROWTH_SECONDS_MIN = 7200
"""In a shorter run the caches are still filling."""
WINDOWS = ((3 / 8, 4 / 8), (7 / 8, 1))
MIB = 1 << 20

CHILDREN = "that of PostgreSQL and other children, MiB"
"""Its median counts. A backup's job adds two thirds while it runs, so the mean follows the machine's speed.
A job that grows from run to run passes unseen."""

MEASURES: dict[str, Callable[[Entry], float]] = {
    # The kernel takes the pages of mapped files away when it likes, which would hide a leak.
    "anonymous memory, MiB": lambda node: node["anonymous"] / MIB,
    CHILDREN: lambda node: sum(one["anonymous"] for one in _descendants(node)) / MIB,
    "open files": lambda node: sum(sum(one["files"].values()) for one in (node, *_descendants(node))),
    "disk, MiB": lambda node: sum(node["disk"].values()) / MIB,
}


def _descendants(process: Entry) -> list[Entry]:
    return [one for child in process["children"] for one in (child, *_descendants(child))]


def windows(entries: Sequence[Entry], bounds: Sequence[tuple[float, float]] = WINDOWS) -> list[list[Entry]]:
    seconds = entries[0]["seconds"]
    samples = [one for one in of_kind(entries, "sample") if "anonymous" in one["nodes"][0]]
    return [[one for one in samples if start <= one["at_s"] / seconds < end] for start, end in bounds]


def growths(entries: Sequence[Entry]) -> Iterator[tuple[str, float, float, float]]:
    """Each measure, its two averages, and its growth. Only the disk may follow the live data."""
    both = windows(entries)
    if all(both):
        live_before, live_after = (fmean(one["live"] for one in window) for window in both)
        for name, measure in MEASURES.items():
            average = median if name == CHILDREN else fmean
            before, after = (average(measure(one["nodes"][0]) for one in window) for window in both)
            expected = before * live_after / live_before if "disk" in name and live_before else before
            yield name, before, after, after / expected - 1


def speeds(entries: Sequence[Entry]) -> Iterator[tuple[str, float, list[float], list[float]]]:
    """Each kind of client, its planned requests a second, and for both windows the answered ones and their p99."""
    both, window_s = windows(entries, LATENCY_WINDOWS), entries[0]["seconds"] / 8
    for kind, capacity in entries[0]["capacity"].items():
        rates = [answered(window, kind).total() / window_s for window in both]
        yield kind, LOAD_SHARE * capacity, rates, [p99_ms(window, kind) or 0 for window in both]


def _slowness(entries: Sequence[Entry]) -> Iterator[str]:
    for kind, planned, rates, (before_ms, after_ms) in speeds(entries):
        if min(rates) < ANSWERED_SHARE_MIN * planned:
            yield f"{kind} fell behind: {min(rates):.0f} of {planned:.0f} requests a second"
        if after_ms > SLOWDOWN_MAX * before_ms:
            yield f"{kind} got slower: p99 from {before_ms:g} to {after_ms:g} ms"


def problems(entries: Sequence[Entry]) -> list[str]:
    found = [f"at {one['at_s']} s, {one['where']}: {one['first'][0]}" for one in of_kind(entries, "problem")]
    if not of_kind(entries, "end"):
        return [*found, f"the run hasn't ended; it is at {entries[-1]['at_s']} s"]
    (end,) = of_kind(entries, "end")
    found += [
        f"the run counts no {name}"
        for name in ("checked", "transfers", "orders", "events")
        if not end.get(name)
    ]
    if entries[0]["seconds"] >= GROWTH_SECONDS_MIN:
        if unchecked := end["acknowledged"] - end["checked"]:
            found.append(f"{unchecked} acknowledged writes expired before a read had checked them")
        found += [*_neglect(entries), *_slowness(entries)]
        found += [f"a leak: {name}: {by:+.1%}" for name, _, _, by in growths(entries) if by >= GROWTH_MAX]
    return found


def _neglect(entries: Sequence[Entry]) -> Iterator[str]:
    """A cluster that has stopped working doesn't grow either."""
    for name, (done, failed) in _steps(entries).items():
        if failed > done:
            yield f"{name}: {failed} of {done + failed} failed"
    for window in windows(entries):
        if 10 * _errors(window).total() >= sum(one["requests"] for one in window):
            yield "a tenth of the requests failed in a window"
        for metric in ("ouro_backup_time_seconds", "ouro_copies_compared_time_seconds"):
            if len({one["metrics"].get(metric, 0) for one in window} - {0}) < 2:
                yield f"{metric} stood still in a window"


def _steps(entries: Sequence[Entry]) -> dict[str, list[int]]:
    counts: dict[str, list[int]] = {}
    for step in of_kind(entries, "step"):
        counts.setdefault(step["name"], [0, 0])[bool(step["failure"])] += 1
    return counts


def _errors(samples: Sequence[Entry]) -> Counter[str]:
    return sum((Counter(one["errors"]) for one in samples), Counter())


def summary(entries: Sequence[Entry]) -> Iterator[str]:
    samples = of_kind(entries, "sample")
    yield f"{entries[0]['seconds']} s with seed {entries[0]['seed']}"
    yield f"requests: {sum(one['requests'] for one in samples)}; failed: {dict(_errors(samples))}"
    backups = {one["metrics"].get("ouro_backup_time_seconds", 0) for one in samples} - {0}
    yield f"scheduled backups: {len(backups)}"
    for name, (done, failed) in _steps(entries).items():
        yield f"{name}: {done} done, {failed} failed"
    for end in of_kind(entries, "end"):
        yield (
            f"writes of rows: {end['acknowledged']} acknowledged, {end['checked']} of them checked,"
            f" {end['unknown']} unknown; transfers: {end['transfers']}; the follower's events: {end.get('events', 0)}"
        )
        yield f"PostgreSQL's orders: {end['orders']}"
    for kind, planned, rates, (before_ms, after_ms) in speeds(entries):
        yield (
            f"{kind}: {rates[0]:.0f} and {rates[1]:.0f} of {planned:.0f} requests a second;"
            f" p99 from {before_ms:g} to {after_ms:g} ms"
        )
    for name, before, after, by in growths(entries):
        yield f"{name}: from {before:.1f} to {after:.1f}, {by:+.1%} beyond the live data"
    if entries[0]["seconds"] < GROWTH_SECONDS_MIN:
        yield f"growth isn't judged in less than {GROWTH_SECONDS_MIN} s"
