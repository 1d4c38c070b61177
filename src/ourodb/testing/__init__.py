"""A ring of real nodes inside a test, without Docker, a JVM or root.

    from ourodb.testing import cluster

    with cluster(nodes=3) as ring:
        session = ring.connect()
        ring.nodes[2].kill()

With pytest, the fixtures ``ouro`` and ``ouro_keyspace`` are available automatically (``testing.plugin``). The nodes
(``ring``) are processes on unused loopback addresses, with their data in a temporary folder (``places``). They never
outlive the test: the kernel kills them when the test process dies (``process``). ``stage`` runs the simulator's
workloads on them.

With ``postgres=True``, or the fixtures ``ouro_postgres`` and ``ouro_postgres_url``, the ring runs PostgreSQL, too.

Importing this package is cheap; its dependencies are imported when a ring is created.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ourodb.testing.ring import Ring

__all__ = ["cluster"]


@contextmanager
def cluster(
    nodes: int = 3,
    *,
    dcs: int = 1,
    racks: int = 1,
    options: Sequence[str] = (),
    tls: bool = False,
    login: bool = False,
    postgres: bool = False,
    postgres_servers: str = "",
) -> Iterator[Ring]:
    """Run a ring for the duration of the block; all its nodes see each other when the block starts.

    Args:
        nodes: the number of nodes.
        dcs, racks: data centres (``datacenter1``, ...) and racks in each (``rack1``, ...) to spread them over.
        tls: the nodes and ``Ring.connect`` use TLS.
        login: the nodes require a password, and ``Ring.connect`` logs in as ``Ring.user``.
        postgres: every node serves PostgreSQL's clients, too, at ``Ring.postgres_url()``.
        postgres_servers: "all" means the same as ``postgres``.
        options: more options for ``ouro serve``, as in ``["--num-tokens=4"]``.
    Raises:
        RingError: the nodes couldn't be started; the message has the end of their logs.
    """
    from ourodb.testing.ring import Ring

    ring = Ring(
        nodes,
        dcs=dcs,
        racks=racks,
        options=options,
        tls=tls,
        login=login,
        postgres=postgres,
        postgres_servers=postgres_servers,
    )
    try:
        ring.start()
        yield ring
    finally:
        ring.close()
