"""The states of a replica: the table of their moves, and its drawing in the docs.

If this fails, a replica can take a move that its code isn't written for, or the docs draw other moves than it has.
"""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest
from tests.replication.ranges.replica.test_queue import new_replica

from ourodb.errors import Overloaded
from ourodb.replication.ranges.replica.lifecycle import MOVES, ReplicaState, moved

PAGE = Path(__file__).parents[4] / "docs/internals/ranges.md"


def drawing() -> str:
    lines = ["```mermaid", "stateDiagram-v2", "    [*] --> new"]
    for state, moves in MOVES.items():
        lines += [f"    {state.value} --> {to.value}: {cause}" for to, cause in moves.items()]
    return "\n".join([*lines, "```"])


def test_the_page_draws_the_table_and_explains_every_state() -> None:
    page = PAGE.read_text()
    assert drawing() in page, f"put this into {PAGE.name}:\n{drawing()}"
    assert [state for state in ReplicaState if f"| `{state.value}` |" not in page] == []


def test_every_move_outside_the_table_is_refused() -> None:
    for state, to in product(ReplicaState, repeat=2):
        if to in MOVES[state] or to is ReplicaState.STOPPED:
            assert moved(state, to) is to
        else:
            with pytest.raises(AssertionError, match=f"a {state.value} replica can't become {to.value}"):
                moved(state, to)


def test_every_state_but_the_last_leads_to_running() -> None:
    reaching = {ReplicaState.RUNNING}
    for _ in ReplicaState:
        reaching |= {state for state, moves in MOVES.items() if reaching & moves.keys()}
    assert set(ReplicaState) - reaching == {ReplicaState.STOPPED}


def test_a_replica_serves_nothing_once_the_store_has_lost_a_batch() -> None:
    replica = new_replica()
    replica.lifecycle.lost(Overloaded("the disk is full"))
    assert replica.lifecycle.state is ReplicaState.NEW
    replica.lifecycle.start()
    assert (replica.lifecycle.state, replica.can_give) == (ReplicaState.RUNNING, True)
    replica.lifecycle.lost(Overloaded("the disk is full"))
    assert (replica.lifecycle.state, replica.can_give) == (ReplicaState.FAILED, False)


def test_a_replica_that_runs_or_has_stopped_cannot_be_started() -> None:
    replica = new_replica()
    replica.lifecycle.start()
    with pytest.raises(AssertionError, match="a running replica can't become running"):
        replica.lifecycle.start()
    replica.lifecycle.stop()
    with pytest.raises(AssertionError, match="a stopped replica can't become running"):
        replica.lifecycle.start()
