"""The layout of a ring on one machine: its nodes with their addresses, ports, data centres and racks.

It is chosen once and saved in the ring's folder, so that the same nodes come back whenever the ring is started again::

    DIR/ring.json      this layout
    DIR/secret         the cluster's secret
    DIR/node1/         the data of a node
    DIR/node1.log      what it printed
    DIR/node1.pid      the process, while it runs

Only their owner can read these: options, logs and data may hold passwords.

All of 127.0.0.0/8 is this machine, so each node has its own address and the same ports as the others: drivers that know
only one port reach them all. Nodes that share an address have consecutive ports instead.

The first node founds the cluster, and each other one joins through the one before it. The cluster numbers members in
that order, so ``node3`` is its node 3. Once the ring has formed (``is_formed``), each node gets all others as seeds. A
node that restarts with its data ignores them; one that has lost its data uses them to replace itself and get its rows
back, instead of founding a second cluster.

Such a node gets a new number, and older releases let nodes join in any order. So a folder's name is only a name: a
number that an operator types or reads is always the cluster's.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from itertools import pairwise
from pathlib import Path
from typing import Final

import msgspec

from ourodb.base import secret
from ourodb.base.addresses import format_address
from ourodb.base.children import RUN_MODULE
from ourodb.base.private_folder import make_private
from ourodb.errors import StoreError

FOUNDER: Final = "founder"
"""The file by which ``ouro init`` lets a data folder found a cluster."""
PLAN: Final = "ring.json"
SECRET: Final = "secret"

DEFAULT_FOLDER: Final = "ouro-ring"

FORMAT: Final = 1

NODES_MAX: Final = 200
"""Addresses from 127.0.0.1 on, without touching the next network."""


class LayoutError(Exception):
    """The ring's folder or layout can't be used; the message is one line for the operator."""


@dataclass(frozen=True, slots=True)
class NodePlan:
    """One node.

    Attributes:
        name: of its folder, its log and its pid file.
        host_id: its failure domain.
        has_left: it was a member of the cluster, and isn't any more: it is neither started nor waited for.
    """

    name: str
    address: str
    cql_port: int
    peer_port: int
    admin_port: int
    dc: str
    rack: str
    host_id: str
    has_left: bool = False

    @property
    def cql(self) -> str:
        return f"{self.address}:{self.cql_port}"

    @property
    def peer(self) -> str:
        return f"{self.address}:{self.peer_port}"

    @property
    def admin(self) -> str:
        return f"{self.address}:{self.admin_port}"

    @property
    def seed(self) -> str:
        """The peer address in the syntax of ``--join``."""
        return format_address(self.address, self.peer_port)

    @property
    def ports(self) -> dict[str, int]:
        """The node's ports, by the option that sets each."""
        return {"--cql-port": self.cql_port, "--peer-port": self.peer_port, "--admin-port": self.admin_port}


@dataclass(frozen=True, slots=True)
class RingPlan:
    """The layout of all nodes.

    Attributes:
        options: options for every node's ``ouro serve``, in addition to its own.
        dcs, racks: data centres, and racks in each, over which the nodes are spread.
        is_formed: the ring has been up once.
        added: the names of nodes that were added later, until the ring is up again.
        delay_ms: the round trip between two data centres.
    """

    nodes: tuple[NodePlan, ...]
    options: tuple[str, ...] = ()
    dcs: int = 1
    racks: int = 1
    is_formed: bool = False
    format: int = FORMAT
    added: tuple[str, ...] = ()
    delay_ms: int = 0

    @property
    def members(self) -> tuple[NodePlan, ...]:
        """The nodes that haven't left."""
        return tuple(node for node in self.nodes if not node.has_left)

    @property
    def is_of_cores(self) -> bool:
        """Whether ``ouro serve --cores`` made it, and not ``ouro up``."""
        return all(node.name.startswith("core") for node in self.nodes)

    def formed(self) -> RingPlan:
        return replace(self, is_formed=True, added=())

    def after(self, before: RingPlan | None) -> RingPlan:
        """Return the plan with the nodes that ``before`` lacked marked as added, so that they join in order."""
        known = {node.name for node in (before or self).nodes if node.name not in (before or self).added}
        return replace(self, added=tuple(node.name for node in self.nodes if node.name not in known))

    def without(self, left: Iterable[NodePlan]) -> RingPlan:
        """Return the plan with these nodes marked as having left."""
        names = {node.name for node in left}
        nodes = (replace(node, has_left=node.has_left or node.name in names) for node in self.nodes)
        return replace(self, nodes=tuple(nodes))

    def with_those_back(self, folder: Path) -> RingPlan:
        """Return the plan in which a node that left, and whose folder was emptied since, may join again."""
        nodes = (
            replace(node, has_left=node.has_left and holds_store(folder / node.name)) for node in self.nodes
        )
        return replace(self, nodes=tuple(nodes))

    def grown(self, count: int) -> RingPlan:
        """Return the plan with ``count`` more nodes, at the next addresses.

        Raises:
            LayoutError: that is too many.
        """
        first = self.nodes[0]
        ports = (first.cql_port, first.peer_port, first.admin_port)
        plan = spread(
            len(self.nodes) + count,
            dcs=self.dcs,
            racks=self.racks,
            first_address=first.address,
            ports=ports,
        )
        return replace(self, nodes=(*self.nodes, *plan.nodes[len(self.nodes) :]))

    def command(self, folder: Path, node: NodePlan) -> list[str]:
        """Return the command line that starts a node."""
        return [*RUN_MODULE, "ourodb.cli", "serve", *self.options, *self.arguments(folder, node)]

    def arguments(self, folder: Path, node: NodePlan) -> list[str]:
        """A node's own options for ``ouro serve``."""
        seeds = self._seeds(node)
        own = {
            "--data": folder / node.name,
            "--listen": node.address,
            **node.ports,
            "--dc": node.dc,
            "--rack": node.rack,
            "--host-id": node.host_id,
            "--secret": f"@{folder / SECRET}",
            **({"--take-back": "on"} if self.is_formed else {}),
            **({"--delay-ms": self.delay_ms} if self.delay_ms else {}),
            **({} if seeds else {"--founder": "on"}),
            "--join": ",".join(other.seed for other in seeds),
        }
        return [f"{option}={value}" for option, value in own.items()]

    def _seeds(self, node: NodePlan) -> list[NodePlan]:
        """Return the nodes through which a node joins; empty if it founds the cluster."""
        queue = [one for one in self.members if one.name in self.added] if self.is_formed else self.nodes
        for before, one in pairwise(queue):
            if one.name == node.name:
                return [before]
        return [other for other in self.members if other.name != node.name] if self.is_formed else []


def spread(
    count: int,
    *,
    dcs: int = 1,
    racks: int = 1,
    first_address: str = "127.0.0.1",
    ports: tuple[int, int, int] = (9042, 7000, 7070),
    options: Sequence[str] = (),
) -> RingPlan:
    """A ring of nodes with an address each, in turn in each data centre and in each rack of it.

    Args:
        ports: CQL, peers, admin.
    Raises:
        LayoutError: too many.
    """
    if not 0 < count <= NODES_MAX:
        raise LayoutError(f"a ring on one machine has 1 to {NODES_MAX} nodes, not {count}")
    if dcs < 1 or racks < 1:
        raise LayoutError("a ring has at least one data centre and one rack")
    nodes = tuple(
        NodePlan(
            name=f"node{number + 1}",
            address=str(IPv4Address(first_address) + number),
            cql_port=ports[0],
            peer_port=ports[1],
            admin_port=ports[2],
            dc=f"datacenter{number % dcs + 1}",
            rack=f"rack{number // dcs % racks + 1}",
            host_id=f"host{number + 1}",
        )
        for number in range(count)
    )
    return RingPlan(nodes, tuple(options), dcs, racks)


def is_there(folder: Path) -> bool:
    """Whether a folder holds a ring.

    Raises:
        LayoutError: that can't be seen.
    """
    try:
        return (folder / PLAN).exists()
    except OSError as error:
        raise LayoutError(f"can't read {folder}: {error.strerror}") from error


def holds_store(folder: Path) -> bool:
    """Whether a folder holds the data of one node."""
    return (folder / "CURRENT").exists()


def is_new(folder: Path) -> bool:
    """Whether the folder is missing or empty. A damaged store may lack any one file, and must be reported."""
    try:
        return all(path.name in ("lost+found", FOUNDER) for path in folder.iterdir())
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def all_left(folder: Path) -> str:
    """Return the message for a ring that has no members left."""
    return f"the cluster has removed all nodes in {folder}; empty it, and begin anew or join afresh"


def load(folder: Path) -> RingPlan:
    """The layout of the ring in a folder.

    Raises:
        LayoutError: there is none, or it can't be read.
    """
    path = folder / PLAN
    try:
        plan = msgspec.json.decode(path.read_bytes(), type=RingPlan)
    except FileNotFoundError:
        raise LayoutError(
            f"there is no ring in {folder}; --data DIR names another folder, and ouro up makes a ring"
        ) from None
    except OSError as error:
        raise LayoutError(f"can't read {path}: {error.strerror}") from error
    except msgspec.DecodeError as error:
        raise LayoutError(f"{path} isn't the layout of a ring: {error}") from error
    if plan.format != FORMAT or not plan.nodes:
        raise LayoutError(f"{path} is of format {plan.format}; this version of OuroDB reads format {FORMAT}")
    return plan


def cores_around(folder: Path) -> tuple[NodePlan, ...]:
    """Return all cores of the ``ouro serve --cores`` to which a node's folder belongs; empty if there is none.

    The processes read this themselves, because their supervisor may run another release.
    """
    try:
        plan = load(folder.parent)
    except LayoutError:
        return ()
    return plan.members if plan.is_of_cores and folder.name in [node.name for node in plan.members] else ()


def save(folder: Path, plan: RingPlan) -> None:
    """Keep the layout; in one step, so that a crash leaves the one before or this one.

    Raises:
        LayoutError: it can't be written.
    """
    try:
        make_private(folder)
        content = msgspec.json.format(msgspec.json.encode(plan), indent=2) + b"\n"
        secret.replace_file(folder / PLAN, content)
    except StoreError as error:
        raise LayoutError(str(error)) from error
    except OSError as error:
        raise LayoutError(f"can't write to {folder}: {error.strerror}") from error


def make_secret(folder: Path) -> None:
    """A secret for the ring, unless it has one.

    Raises:
        LayoutError: it can't be written.
    """
    try:
        secret.make_secret(folder / SECRET)
    except FileExistsError:
        return
    except OSError as error:
        raise LayoutError(f"can't write to {folder}: {error.strerror}") from error
