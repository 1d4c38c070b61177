"""Each release and today's code apply the same metadata log alike, at every feature level that a stored log can have.

If this fails, an upgraded node reads another cluster out of its log than it was part of.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from tests.cluster.metadata.changes import CLUSTER, keyspace, newcomer, schema_change, table, with_leaders
from tests.harness.released import RELEASE_2, RELEASE_3, RELEASE_4, RELEASE_5, RELEASE_6, RELEASE_7, sources

from ourodb.cluster.gossip import features
from ourodb.cluster.metadata import commands
from ourodb.cluster.metadata.evolution import apply
from ourodb.cluster.metadata.view import ClusterView, blank_view
from ourodb.cluster.raft.messages import Entry, EntryKind
from ourodb.cql.auth.changes import CreateRole
from ourodb.cql.auth.model import Role
from ourodb.cql.schema.changes import AlterKeyspace, DropKeyspace
from ourodb.cql.schema.keyspaces import SIMPLE

pytestmark = pytest.mark.slow

LOGS = 30
ENTRIES = 40
FIRST_ROLE = 6
"""The level to which the first role raises a log."""
SHARED = {
    features.RELEASE_2: [features.RELEASE_2],
    features.RELEASE_3: [features.RELEASE_3, features.RELEASE_7],
    features.RELEASE_4: [features.RELEASE_4, features.RELEASE_7],
    features.RELEASE_5: [features.RELEASE_5, features.RELEASE_7],
    features.RELEASE_6: [features.RELEASE_6, features.RELEASE_7],
    features.RELEASE_7: [features.RELEASE_7],
}
"""The levels that a log may reach before a node of the older release joins."""

SHOW = """
import sys, zlib, msgspec
from ourodb.cluster.metadata.evolution import apply
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.metadata.view import blank_view
from ourodb.cluster.raft.messages import Entry, EntryKind

for log in sys.stdin:
    view = blank_view()
    for index, payload in enumerate(log.split(), 1):
        view, outcome = apply(view, Entry(index, 1, EntryKind.COMMAND, bytes.fromhex(payload)))
        stored = msgspec.msgpack.decode(zlib.decompress(encode_view(view)[1:]))
        # Left out: the words of refusals, and the optional fields that release 2 skips.
        del stored["recent"]
        stored["schema"] = [
            (name, dict(one.replication.options), list(one.tables)) for name, one in view.schema.keyspaces.items()
        ]
        stored["ranges"] = [one[:11] for one in stored.get("ranges", ())]
        stored.get("move", {}).pop("skipped", None)
        print(stored.get("knows", 0), outcome.error is None, sorted(stored.items()))
"""


def draw(random: Random, view: ClusterView, older: int) -> commands.Command:
    """A command that release 2 knows; it may well be refused."""
    member = random.choice(list(view.members.values()))
    level = random.choice([features.RELEASE_1, older, features.RELEASE_7])
    factor = {"replication_factor": str(random.randint(1, 3))}
    choices: list[commands.Command] = [
        commands.AddMember(newcomer(view.next_node, knows=level)),
        commands.AddMember(newcomer(view.next_node, knows=level, replaces=member.id)),
        commands.Leave(member.host_id),
        *[commands.RemoveMember(member.host_id)] * 3,
        commands.Heal((member.id,), is_asked=True),
        commands.Rebalance(),
        commands.BeginMove(),
        commands.ChangeAccess(CreateRole(Role(f"role{view.epoch}"))),
        schema_change(with_leaders("bank", 2)),
        schema_change(random.choice([table("t", "bank"), table("t", "bank"), DropKeyspace("bank")])),
        schema_change(AlterKeyspace(random.choice(["app", "bank"]), SIMPLE, factor)),
    ]
    if random.random() < 0.3:
        choices.append(commands.AllKnow(random.choice(SHARED[older])))
    if view.ranges:
        one = random.choice(list(view.ranges.values()))
        choices += [commands.SplitRange(one.id, one.start + b"\x01"), commands.LeadRange(one.id, member.id)]
    if move := view.move:
        choices += [commands.NodeCopied(move.id, node) for node in view.copying]
        choices += [commands.AdvanceMove(move.id, int(move.stage)), commands.AbortMove(move.id, "it is down")]
        choices.append(
            commands.AbortMove(move.id, "it is down", blamed=random.choice([*move.tokens, member.id]))
        )
    return random.choice(choices)


def log_of(seed: int, older: int) -> str:
    """The payloads of a log, in hex."""
    random, view, payloads = Random(seed), blank_view(), []
    level = random.choice([features.RELEASE_1, features.RELEASE_1, older])
    first: list[commands.Command] = [
        commands.FoundCluster(CLUSTER, "ring", newcomer(1, knows=level)),
        *(commands.AddMember(newcomer(number, rack=f"r{number % (1 + seed % 3)}")) for number in range(2, 6)),
        schema_change(keyspace("app")),
        schema_change(table("t")),
    ]
    for index in range(1, ENTRIES + 1):
        command = first.pop(0) if first else draw(random, view, older)
        payloads.append(commands.encode_proposal(commands.Proposal(b"p%015d" % index, view.epoch, command)))
        view, _ = apply(view, Entry(index, 1, EntryKind.COMMAND, payloads[-1]))
    return " ".join(payload.hex() for payload in payloads)


def views(logs: str, **environment: str) -> list[str]:
    done = subprocess.run(
        [sys.executable, "-c", SHOW],
        input=logs,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize(
    ("release", "older"),
    [
        (RELEASE_2, features.RELEASE_2),
        (RELEASE_3, features.RELEASE_3),
        (RELEASE_4, features.RELEASE_4),
        (RELEASE_5, features.RELEASE_5),
        (RELEASE_6, features.RELEASE_6),
        (RELEASE_7, features.RELEASE_7),
    ],
    ids=["release_2", "release_3", "release_4", "release_5", "release_6", "release_7"],
)
def test_the_same_entries_give_the_same_views(release: str, older: int, tmp_path: Path) -> None:
    logs = "\n".join(log_of(seed, older) for seed in range(LOGS))
    ours, theirs = views(logs), views(logs, PYTHONPATH=str(sources(tmp_path, release)))
    assert len(ours) == LOGS * ENTRIES
    for number, (our, their) in enumerate(zip(ours, theirs, strict=True)):
        assert our == their, f"log {number // ENTRIES}, entry {number % ENTRIES + 1}"
    levels = {int(line.split()[0]) for line in ours}
    assert levels == {features.RELEASE_1, FIRST_ROLE, *SHARED[older]}
