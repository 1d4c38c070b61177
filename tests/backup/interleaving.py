"""Runs and prunes on one target in memory, interleaved step by step, suspended and killed as a seed says.

Each is a thread, and only one runs at a time: it stops before each operation on the target, and before each question
to the metadata log. Meanwhile hours pass, and the node's store is compacted or emptied.
"""

from __future__ import annotations

import os
import random
import shutil
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from fsspec.implementations.memory import MemoryFileSystem

from ourodb.backup.manifest import Backup, Copy, Cut, File
from ourodb.backup.targets import checksums, publication, retention, upload
from ourodb.backup.targets.target import OBJECTS, RUNS, Target, in_order, manifest_path, number_of, run_path
from ourodb.backup.targets.transfers import Meter
from ourodb.cluster.metadata.backups import Backups, begun
from ourodb.cluster.metadata.commands import BeginBackup
from ourodb.errors import OuroError

HOUR_US = 3_600_000_000
DAY_US = 24 * HOUR_US
TURNS = 60


class Killed(BaseException):
    """Every further step of a killed process raises this, so it tidies nothing up."""


class Process:
    def __init__(self, work: Callable[[Process], None]) -> None:
        self.is_over = self.is_killed = False
        self.error: BaseException | None = None
        self.sleeps_until = 0
        self._steps = 0
        self._go, self._stopped = threading.Semaphore(0), threading.Semaphore(0)
        threading.Thread(target=self._live, args=(work,), daemon=True).start()

    def _live(self, work: Callable[[Process], None]) -> None:
        self._go.acquire()
        try:
            work(self)
        except Killed:
            pass
        except BaseException as error:
            self.error = error
        self.is_over = True
        self._stopped.release()

    def step(self) -> None:
        if not self._steps and not self.is_killed:
            self._stopped.release()
            self._go.acquire()
        if self.is_killed:
            raise Killed
        self._steps -= 1

    def advance(self, steps: int) -> None:
        if not self.is_over:
            self._steps = steps
            self._go.release()
            self._stopped.acquire()
        error, self.error = self.error, None
        if error is not None:
            raise error

    def kill(self) -> None:
        self.is_killed = True
        self.advance(1)


class Stepping:
    """The files of a target, or one that is being written, as one process sees them."""

    def __init__(
        self, inner: Any, process: Process, on_commit: Callable[[str], None], path: str = ""
    ) -> None:
        self._inner, self._process, self._on_commit, self._path = inner, process, on_commit, path

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            self._process.step()
            result = getattr(self._inner, name)(*arguments)
            if name == "commit":
                self._on_commit(self._path)
            return (
                Stepping(result, self._process, self._on_commit, *arguments) if name == "create" else result
            )

        return call


def one_by_one(work: Callable[[Any], None], items: Iterable[Any], *rest: Any) -> None:
    for item in items:
        work(item)


class World:
    def __init__(self, seed: int, folder: Path) -> None:
        self.chance = random.Random(seed)
        self.now_us = DAY_US
        self.log, self.index = Backups(), 0
        self.system = MemoryFileSystem(global_store=False, skip_instance_cache=True)
        self.target = self.new_target()
        self.folder = folder
        self.store: dict[str, Path] = {}
        self.next_file = 0
        self.had: dict[str, dict[str, bytes]] = {}
        """By the name of a run, the files of its copy."""
        self.runs: dict[str, int] = {}
        self.written_in_time: set[str] = set()
        self.arrived: set[str] = set()
        self.published: dict[str, Backup] = {}
        self.last_seen_us: dict[str, int] = {}
        self.processes: list[Process] = []

    def new_target(self, process: Process | None = None) -> Target:
        target = Target("memory://target")
        target._files._opened = self.system, "/target"
        if process is not None:
            target._files = Stepping(target._files, process, self.committed)
        return target

    def committed(self, path: str) -> None:
        if path.startswith(OBJECTS):
            self.arrived.add(path)
        self.written_in_time.update(
            name for name, run in self.runs.items() if path == manifest_path(name) and self.is_current(run)
        )

    def is_current(self, run: int) -> bool:
        return self.log.run.id == run and self.now_us - self.log.run.began_us < DAY_US

    def change_store(self) -> None:
        """Compact some files. An emptied store numbers its files from the start again."""
        if self.chance.random() < 0.15:
            self.store, self.next_file = {}, 0
        self.store = {name: path for name, path in self.store.items() if self.chance.random() < 0.7}
        while len(self.store) < 3:
            self.next_file += 1
            self.now_us += 1
            path = self.store[f"{self.next_file:06}.sst"] = self.folder / f"file-{self.now_us}"
            path.write_bytes(self.chance.randbytes(8))
            os.utime(path, ns=(self.now_us, self.now_us))

    def run(self, process: Process) -> None:
        """What the runner and a job do."""
        target = self.new_target(process)
        run = self.index = self.index + 1
        self.log = begun(self.log, BeginBackup(target.address, self.now_us), run)
        name = publication.begin(target, f"{self.chance.getrandbits(32):08x}")
        self.runs[name] = run
        copy = self.folder / name
        copy.mkdir()
        for file, path in self.store.items():
            (copy / file).hardlink_to(path)
        had = self.had[name] = {file: path.read_bytes() for file, path in self.store.items()}

        def ask() -> bool:
            process.step()
            return self.is_current(run)

        try:
            files = [File(file, len(content)) for file, content in had.items()]
            files = checksums.with_checksums(copy, files, self.folder / "checksums", Meter())
            files = upload.upload(
                target, name, upload.stock_of(target), files, lambda one: [had[one.name]], Meter()
            )
            backup = Backup(name, "", self.now_us, Cut(UUID(int=1), 0, b"", (Copy(1, (), "", tuple(files)),)))
            publication.publish(target, backup, "", ask)
        except OuroError as error:
            if self.is_current(run):
                raise AssertionError(f"a run that counts has failed: {error}") from error
            publication.abandon(target, name)
        else:
            self.published[name] = backup
            self.prune(process)

    def prune(self, process: Process) -> None:
        retention.prune(self.new_target(process), 3600, lambda: self.now_us)

    def turn(self, number: int) -> None:
        chance = self.chance
        awake = [one for one in self.processes if not one.is_over and one.sleeps_until <= number]
        if not awake or chance.random() < 0.15:
            self.change_store()
            awake = [Process(self.run if chance.random() < 0.7 else self.prune)]
            self.processes += awake
        process = chance.choice(awake)
        process.advance(chance.randint(1, 50))
        fate = chance.random()
        if fate < 0.15:
            process.kill()
        elif fate < 0.3:
            process.sleeps_until = number + chance.randint(1, 25)
        self.check()
        self.now_us += chance.choice([1, 1, 1, HOUR_US, HOUR_US, 5 * HOUR_US, 25 * HOUR_US])

    def check(self) -> None:
        target = self.target
        there, unchecked, listed = target.list(OBJECTS), target.list(RUNS), target.backups()
        for backup in listed:
            assert backup.objects.keys() <= there.keys(), f"{backup.name} names deleted objects"
            found = {file.name: target.get(file.object) for file in backup.cut.copies[0].files}
            assert found == self.had[backup.name], f"{backup.name} has other files than the store had"
            is_in_doubt = run_path(backup.name) in unchecked
            assert is_in_doubt or backup.name in self.written_in_time, "a run that was ended is a backup"
            self.last_seen_us[backup.name] = self.now_us
        newest = in_order(self.published)[-3:]
        assert set(newest) <= {backup.name for backup in listed}, "one of the three newest backups is gone"
        first = number_of(newest[-1]) if newest else 0
        gone = [path for path in self.arrived - there.keys() if number_of(path.split("/")[1]) >= first]
        assert not gone, "what a newer run has uploaded is gone"
        for name, backup in self.published.items():
            if self.now_us - self.last_seen_us.get(name, 0) < DAY_US:
                assert backup.objects.keys() <= there.keys(), (
                    "a restore of a deleted backup had less than a day"
                )

    def settle(self) -> None:
        """Two more backups, a day apart, leave nothing that no backup needs."""
        for process in self.processes:
            process.advance(10_000)
        for work in (self.run, self.prune):
            self.now_us += DAY_US + 1
            Process(work).advance(10_000)
            self.check()
        named = {path for backup in self.target.backups() for path in backup.objects}
        assert self.target.list(OBJECTS).keys() == named, "garbage stays"


def interleave(seed: int, folder: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """Raises AssertionError if a promise is broken."""
    for module in (checksums, upload):
        monkeypatch.setattr(module, "in_parallel", one_by_one)
    monkeypatch.setattr(checksums, "replace_file", Path.write_bytes)
    (folder := folder / str(seed)).mkdir()
    world = World(seed, folder)
    try:
        for number in range(TURNS):
            world.turn(number)
        world.settle()
    finally:
        for process in world.processes:
            process.kill()
        shutil.rmtree(folder)
    return world
