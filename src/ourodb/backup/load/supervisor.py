"""Follows a restore from a backup to its end, and runs the nodes' loaders if only this machine has the backup.

The cluster knows all that a restore needs, and ends it by itself. So the command and its loaders may die at any time.
A node that is down is waited for as long as it takes. The command gives up only if the loader of a node that is up
keeps failing, and then leaves the restore under way. It cancels the restore if the backup is damaged.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from tempfile import TemporaryDirectory
from typing import Final

from ourodb.backup.jobs import Job
from ourodb.backup.load.messages import NodeState, State
from ourodb.backup.plan.options import RestoreError
from ourodb.base.machine import usable_cores
from ourodb.cli.output import say
from ourodb.cli.restore.bar import ShareBar
from ourodb.cli.restore.cluster import Cluster
from ourodb.client.credentials import Credentials

POLL_SECONDS: Final = 0.1
PAUSE_SECONDS: Final = 2.0
"""Between two loaders of one node."""

GO_ON: Final = "the same command goes on with the restore, and ouro restore --cancel gives it up"


def watch(cluster: Cluster, restore: int, patience_s: float) -> None:
    """Return when the restore has succeeded.

    Raises:
        RestoreError: it was cancelled, or doesn't get on.
        AdminError: no node answers.
    """
    with closing(_Loaders(cluster.who)) as loaders, ShareBar() as bar:
        troubles = _Troubles(patience_s)
        unknown_until_s = time.monotonic() + patience_s
        while not _has_succeeded(state := cluster.state(), restore):
            if state.restore is not None and state.restore.id == restore:
                unknown_until_s = time.monotonic() + patience_s
                if state.restore.is_relayed:
                    loaders.follow(state.nodes)
                if loaders.damage:
                    cluster.cancel(restore, loaders.damage)
                    raise _cancelled(loaders.damage)
                troubles.follow(state, loaders.errors)
                bar.show(sum(node.share for node in state.nodes) / (len(state.nodes) or 1), _waiting(state))
            elif time.monotonic() > unknown_until_s:
                raise RestoreError(f"the node that answers knows nothing of this restore; {GO_ON}")
            loaders.wait(POLL_SECONDS)
        bar.show(1.0, "")


def _has_succeeded(state: State, restore: int) -> bool:
    if state.last is None or state.last.id < restore:
        return False
    if state.last.id > restore:
        raise RestoreError("the restore has ended, and so has a later one; look whether its tables are there")
    if state.last.error:
        raise _cancelled(state.last.error)
    return True


def _cancelled(reason: str) -> RestoreError:
    return RestoreError(f"the restore was cancelled, and has changed no table: {reason}")


def _waiting(state: State) -> str:
    """A few words beside the bar."""
    left = [node for node in state.nodes if not node.is_done]
    if not left:
        return "all nodes have their rows"
    last = min(left, key=lambda node: (node.is_up, node.share))
    others = f" and {len(left) - 1} more" if len(left) > 1 else ""
    return f"waits for node {last.node}{'' if last.is_up else ' (down)'}{others}"


class _Troubles:
    """Tells the operator what holds the restore up, each thing once while it lasts."""

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self._told: list[str] = []
        self._loaded = 0.0
        self._well_s = time.monotonic()
        """When no loader failed, or some node got on."""

    def follow(self, state: State, errors_here: dict[int, str]) -> None:
        """Raises RestoreError if the loader of a node that is up fails, and no node has got on for too long."""
        failures = [
            f"node {node.node} can't be loaded: {error}"
            for node in state.nodes
            if node.is_up and not node.is_done and (error := node.error or errors_here.get(node.node))
        ]
        loaded = sum(node.share for node in state.nodes)
        if not failures or loaded != self._loaded:
            self._loaded, self._well_s = loaded, time.monotonic()
        elif time.monotonic() - self._well_s > self._patience_s:
            raise RestoreError(f"{failures[0]}; once that is mended, {GO_ON}")
        troubles = [state.waits_for, *failures] if state.waits_for else failures
        for trouble in troubles:
            if trouble not in self._told:
                say(f"! {trouble}", sys.stderr)
        self._told = troubles


class _Loaders:
    """The loaders on this machine: a process for each node, and no more at a time than there are cores.

    Attributes:
        errors: by node, why its last loader failed, until the next one has sent something.
        damage: what a loader has found damaged.
    """

    def __init__(self, who: Credentials) -> None:
        self.errors: dict[int, str] = {}
        self.damage = ""
        self._who = who
        self._jobs: dict[int, Job] = {}
        self._next_s: dict[int, float] = {}
        self._jobs_max = usable_cores()
        self._loop = asyncio.new_event_loop()
        # Loaders are killed, and would leave their own behind.
        self._scratch = TemporaryDirectory(prefix="ouro-restore-", ignore_cleanup_errors=True)

    def follow(self, nodes: Sequence[NodeState]) -> None:
        """Have loaders run for the nodes that need one, and for no others."""
        wanted = {node.node: node.admin for node in nodes if node.is_up and node.admin and not node.is_done}
        for node, job in list(self._jobs.items()):
            if job.state == "running" and node in wanted:
                if job.progress.get("bytes"):
                    self.errors.pop(node, None)
                continue
            job.stop()
            del self._jobs[node]
            self._next_s[node] = time.monotonic() + PAUSE_SECONDS
            self.errors[node] = job.error
            if job.progress.get("is_damage"):
                self.damage = job.error
        # A node whose loaders fail comes last.
        for node in sorted(wanted, key=lambda node: self._next_s.get(node, 0.0)):
            is_due = node not in self._jobs and self._next_s.get(node, 0.0) <= time.monotonic()
            if is_due and len(self._jobs) < self._jobs_max:
                self._jobs[node] = self._loop.run_until_complete(self._start(wanted[node]))

    async def _start(self, admin: str) -> Job:
        request = {"admin": admin, "data": self._who.folder or None, "cache": self._scratch.name}
        return Job(["restore-job"], request, variables=self._who.variables(), nice=0)

    def wait(self, seconds: float) -> None:
        """Jobs end on the loop, which runs only here."""
        self._loop.run_until_complete(asyncio.sleep(seconds))

    def close(self) -> None:
        for job in self._jobs.values():
            job.stop()
        for task in asyncio.all_tasks(self._loop):
            task.cancel()
        self.wait(0)
        self._loop.close()
        self._scratch.cleanup()
