"""Whatever runs, prunes and kills meet in a target, each backup in it is whole, and no work is lost."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from tests.backup.interleaving import interleave

from ourodb.backup.targets import checksums, publication, retention

SEEDS = 200


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(3), marks=pytest.mark.slow), pytest.param(range(3, 16), marks=pytest.mark.soak)],
)
def test_backups_stay_whole(seeds: range, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    worlds = [interleave(seed, tmp_path, monkeypatch) for seed in seeds]
    assert any(len(world.published) > len(world.target.names()) for world in worlds), "nothing was pruned"
    assert any(world.arrived - world.target.list("objects").keys() for world in worlds)


def a_file_is_known_by_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checksums, "identity", lambda path: f"{path.name} {path.stat().st_size}")


def a_prune_deletes_what_a_newer_run_has_uploaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "_is_settled", lambda path, survey: True)


def a_run_that_was_ended_writes_its_manifest(monkeypatch: pytest.MonkeyPatch) -> None:
    check = publication._check
    monkeypatch.setattr(
        publication, "_check", lambda target, backup, ask: check(target, backup, lambda: True)
    )


def a_run_checks_only_before_its_manifest(monkeypatch: pytest.MonkeyPatch) -> None:
    check = publication._check
    monkeypatch.setattr(
        publication,
        "_check",
        lambda target, backup, ask: backup.name in target.names() or check(target, backup, ask),
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "first_seed", "symptom"),
    [
        (a_file_is_known_by_its_name, 0, "other files than the store had"),
        (a_prune_deletes_what_a_newer_run_has_uploaded, 1, "what a newer run has uploaded is gone"),
        (a_run_that_was_ended_writes_its_manifest, 0, "a run that was ended is a backup"),
        (a_run_checks_only_before_its_manifest, 15, "names deleted objects"),
    ],
)
def test_a_planted_mistake_is_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    first_seed: int,
    symptom: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plant(monkeypatch)
    for seed in range(first_seed, SEEDS):
        try:
            interleave(seed, tmp_path, monkeypatch)
        except AssertionError as error:
            if symptom in str(error):
                print(f"found with seed {seed}")
                return
    pytest.fail(f"none of {SEEDS} seeds has found it")
