"""Transactions of which a leader dies at each of its messages, while others want the same accounts.

If this fails, one machine that dies keeps accounts closed, or leaves a payment half done.
"""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import LOSE, PASS, Message
from tests.replication.ranges.transactions.bank import (
    CHAIN,
    WAIT_S_MAX,
    leaders,
    make_bank,
    payments,
)

from ourodb.cluster.peer.messages import Verb
from ourodb.errors import WriteTimeout


@pytest.mark.slow
@pytest.mark.parametrize(("victim", "messages"), [(0, 4), (1, 3), (2, 3)])
def test_each_leader_of_the_chain_dies_at_each_message(victim: int, messages: int) -> None:
    """The first leader sends the command on, answers, and resolves twice. The others send one message less."""
    ring = make_bank()
    for step in range(messages):
        chain = leaders(ring)
        dead, gateway = chain[victim], chain[1 if victim == 2 else 2]
        before, sent = payments(ring, gateway), []

        def fate(message: Message, dead: int = dead, step: int = step, sent: list[Message] = sent) -> str:
            if message.sender != dead or message.verb != Verb.RANGE_WRITE:
                return PASS
            sent.append(message)
            return LOSE if len(sent) > step else PASS

        ring.fate = fate
        paid = ring.ask(gateway, CHAIN)
        assert ring.world.run_until(lambda step=step, sent=sent: len(sent) > step, 2), f"no message {step}"
        ring.machines[dead].kill()
        killed_ns = ring.world.loop.now_ns
        ring.done(gateway, CHAIN)
        assert (ring.world.loop.now_ns - killed_ns) / 1e9 < WAIT_S_MAX + 1, f"at message {step}"
        error = ring.reply(paid).error
        possible = (1, 2) if isinstance(error, WriteTimeout) else (1,) if error else (2,)
        assert payments(ring, gateway) - before in possible, f"at message {step}: {error}"
        ring.fate = lambda message: PASS
        ring.start(dead)
        assert ring.world.run_until(lambda: len(set(leaders(ring)) - {-1}) == 3, 60)
    ring.rest()
    for machine in ring.machines:
        for replica in ring.node(machine.index).range_store.replicas.values():
            assert (replica.intents.by_position, replica.intents.records) == ({}, {})
