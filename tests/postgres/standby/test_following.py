"""``ouro restore --follow`` on real nodes: what it refuses, and a standby whose encrypted target fails.

If this fails, an operator loses a cluster's data for a standby that can't follow, or trusts one that has stopped.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

import pytest
from tests.backup.commands import answer, home, ouro_here, refusal
from tests.harness.ring import eventually
from tests.postgres.standby.pairs import TIMEOUT_S, archive, caught_up, follow, says, unpaired

from ourodb.backup.log import segments
from ourodb.backup.targets.target import Target
from ourodb.base.ports import MICROS
from ourodb.cli.backup.keys import generate
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow


def refused(ring: Ring, target: Path, *options: str) -> str:
    return refusal(ouro_here("restore", str(target), *home(ring), "--replace", "--follow", *options))


def state(ring: Ring) -> Any:
    return ring.nodes[0].status()["standby"]


def test_a_standby_of_an_encrypted_target(postgres_programs: Path, tmp_path: Path) -> None:
    # The standby reaches the share by a link, so that it can lose it while the primary goes on.
    share, target, key = tmp_path / "share", tmp_path / "target", tmp_path / "key"
    target.symlink_to(share)
    public, identity = generate(str(key)), ("--identity", str(key))
    with unpaired() as (primary, standby):
        standby.psql("CREATE TABLE own AS SELECT 1 AS one")
        archive(primary, str(share), "--encrypt-to", public)
        assert "is the primary that writes" in refused(primary, target, *identity)
        assert "one --identity" in refused(standby, target, *identity, *identity)
        assert "don't go with" in refused(standby, target, "--merge")
        # Each process has its own file of this name.
        with key.open() as opened:
            here = f"/proc/self/fd/{os.dup2(opened.fileno(), 777)}"
            assert "node 1 can't use the target: --identity" in refused(standby, target, "--identity", here)
            os.close(777)
        assert (standby.psql("TABLE own"), state(standby)) == ("1", None)

        assert follow(standby, str(target), *identity)["next_steps"] == []
        caught_up(primary, standby)
        assert "read-only standby cluster" in ouro_here("status", *home(standby)).stdout
        for options in ((), ("--every", "1h")):
            taken = ouro_here(
                "backup", str(target), *home(standby), "--encrypt-to", public, "--take-over", *options
            )
            assert "belongs to its primary" in taken.stderr
        assert not any(target.glob("owner/after-*"))

        standby.nodes[0].kill()
        primary.psql("CREATE TABLE late AS SELECT 2 AS two")
        target.unlink()
        standby.nodes[0].start()
        standby.wait_for_postgres()
        assert standby.psql("SELECT count(*) > 0 FROM caught_up") == "t"
        eventually(lambda: state(standby)["error"], "the standby misses its target", TIMEOUT_S)
        target.symlink_to(share)
        eventually(lambda: says(standby, "TABLE late") == "2", "replay goes on", TIMEOUT_S)
        eventually(lambda: not state(standby)["is_stopped"], "the error is over", TIMEOUT_S)

        standby.nodes[0].kill()
        timeline, since_us = (
            primary.nodes[0].status()["backups"]["log"]["timeline"],
            int(time.time() * MICROS),
        )

        def later() -> list[segments.Segment]:
            return [*segments.listed(Target(str(target)), timeline, since_us)]

        eventually(lambda: len(later()) > 2, "the primary writes more segments", TIMEOUT_S)
        # Its archiver would write the missing changes again.
        primary.nodes[0].kill()
        (target / later()[1].path).unlink()
        standby.nodes[0].start()
        eventually(lambda: "lacks the segments" in state(standby)["error"], "replay meets the gap", TIMEOUT_S)
        report = answer(ouro_here("status", *home(standby), "--json"))
        assert any("replay has stopped" in warning for warning in report["warnings"])
