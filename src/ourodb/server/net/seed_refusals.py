"""Decides when a joining node gives up because seeds refuse it, and which error the operator sees.

Usually the first refusal is final: a wrong secret or cluster name is wrong for every seed. The node keeps trying when
its address belongs to a member that is considered up: if that has just died here, the seeds will notice within seconds.

It also retries when TLS fails: only one seed's certificate may have expired, and a stopping seed hangs up just as a
refusing one does. A handshake that times out or breaks off is no refusal, and neither is one with this node itself.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final

from ourodb.base.ports import Address
from ourodb.cluster.peer.faults import NoTls, PeerFault, Refused, RemoteFault
from ourodb.errors import ConfigurationProblem, OuroError
from ourodb.replication.peer_admission import ADDRESS_TAKEN

TAKEN: Final = re.compile(ADDRESS_TAKEN.format(r"(\S+)", r"(\d+)"))
TIMEOUT_S: Final = 15.0
"""How long the node waits for the member to be found dead."""
TLS_TRIES: Final = 3
"""TLS handshakes that must fail with each seed before the node gives up."""


class TurnedAway:
    """Tracks the seeds' refusals.

    Attributes:
        seeds: their present addresses, without this node's.
    """

    def __init__(self, seeds: Sequence[Address]) -> None:
        self.seeds = seeds
        self._since_s: float | None = None
        self._without_tls: Counter[Address] = Counter()

    def judge(self, seed: Address, fault: PeerFault, now_s: float) -> OuroError | None:
        """Record a refusal, and return the final error; None if the node should keep trying.

        Args:
            now_s: monotonic time.
        """
        if fault.is_own_call or type(fault) is RemoteFault:
            return None
        if isinstance(fault, NoTls):
            self._without_tls[seed] += 1
            if any(self._without_tls[other] < TLS_TRIES for other in self.seeds):
                return None
        taken = TAKEN.search(str(fault)) if isinstance(fault, Refused) else None
        if taken is None:
            return ConfigurationProblem(f"can't join through {seed[0]}:{seed[1]}: {fault}")
        if self._since_s is None:
            self._since_s = now_s
        if now_s - self._since_s < TIMEOUT_S:
            return None
        return ConfigurationProblem(
            f"{taken[1]} is the address of node {taken[2]}, which is up: only a node that is gone for good can be"
            " replaced"
        )
