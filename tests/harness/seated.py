"""A ring on virtual time with a seat's gateway, and clients of its protocol."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from tests.harness.virtual_ring import Ring

from ourodb.client.key_client import Answer
from ourodb.cluster.metadata.commands import (
    LeadRange,
    LeaveSeat,
    PlaceRanges,
    SplitRange,
    TakeSeat,
)
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import MORE, NEW, OK
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.pieces import key_of, position_of

TIMEOUT_S = 60


def space(number: int, database: int = 1) -> bytes:
    return database.to_bytes(4, "big") + number.to_bytes(4, "big")


def key(number: int, in_space: int = 1) -> bytes:
    return space(in_space) + number.to_bytes(4, "big")


def cells_of(pairs: Mapping[bytes, bytes | None]) -> list[bytes | None]:
    return [cell for pair in sorted(pairs.items()) for cell in pair]


class Seated(Ring):
    """A ring with one seat at a time. Nothing closes the gateway of an ended seat, so that a test can go on asking it.

    Attributes:
        gateway, seat_index: the latest gateway, and its machine.
        ended: the reasons for which gateways have ended their seats.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        seed: int = 1,
        splits: Iterable[bytes] = (),
        holds_clock_steps: bool = False,
    ) -> None:
        super().__init__(nodes, seed=seed, holds_clock_steps=holds_clock_steps)
        self.ended: list[str] = []
        self.take_seat(0)
        for at in splits:
            self.split(at)

    def until(self, condition: Callable[[], object]) -> None:
        assert self.world.run_until(lambda: bool(condition()), TIMEOUT_S), "it didn't happen"

    def soon(self, index: int, action: Callable[[], object]) -> None:
        """Run an action in a pass of a node's loop."""
        self.node(index).ports.scheduler.soon(action)

    def submit(self, command: object) -> None:
        """Have the metadata log take a command."""
        outcomes: list[object] = []
        self.soon(
            self.seat_index,
            lambda: self.node(self.seat_index).metadata.submit_member(command, outcomes.append),
        )
        self.until(lambda: outcomes)
        assert not isinstance(outcomes[0], Exception), outcomes

    def take_seat(self, index: int) -> None:
        """End the other machines' seats, and give this one a new seat."""
        self.seat_index = index
        self.end_seats(besides=self.id(index))
        self.add_seat(index)

    def end_seats(self, besides: int = 0) -> None:
        for seat in list(self.node(self.seat_index).view.seats.values()):
            if seat.node != besides:
                self.submit(LeaveSeat(seat.number))

    def add_seat(self, index: int, server: int = 0) -> None:
        self.seat_index, node, opened = index, self.node(index), []
        # Its candidate would leave a seat that it hasn't claimed.
        node.seat.stop()
        last = node.view.seat_for(self.id(index)).number
        self.submit(TakeSeat(self.id(index), last, 0, node.ports.clock.wall_us(), server, all_serve=True))
        self.until(lambda: node.view.seat_for(self.id(index)).number > last)
        number = node.view.seat_for(self.id(index)).number
        self.gateway = SeatGateway(node.open_transactions, number, self.ended.append)
        self.soon(index, lambda: self.gateway.open(lambda: opened.append(True)))
        self.until(lambda: opened)

    def connect(self, process: int = 0) -> Client:
        client = Client(self)
        client.ok(
            protocol.HELLO, moment=self.node(self.seat_index).view.server_of(self.gateway.seat), count=process
        )
        return client

    def range_of(self, key: bytes) -> Range:
        ranges = self.node(self.seat_index).view.ranges.values()
        return next(
            each for each in ranges if each.keyspace == POSTGRES_KEYSPACE and each.has(position_of(key))
        )

    def replica(self, index: int, key: bytes) -> RangeReplica | None:
        return self.node(index).range_store.replicas.get(self.range_of(key).id)

    def split(self, at: bytes) -> None:
        self.submit(SplitRange(self.range_of(at).id, position_of(at)))
        self.until(lambda: self.range_of(at).start == position_of(at))

    def merge(self, at: bytes) -> None:
        """Merge the range that begins at a key into its neighbour."""
        number, outcomes = self.range_of(at).id, []
        store = self.node(self.seat_index).range_store
        self.soon(self.seat_index, lambda: store.auto_merge.merge(number, outcomes.append))
        self.until(lambda: outcomes)
        assert self.range_of(at).id != number, outcomes

    def lead(self, key: bytes, index: int) -> None:
        """Have a machine lead a key's range."""
        self.submit(LeadRange(self.range_of(key).id, self.id(index)))
        self.until(lambda: self.replica(index, key).is_current)

    def move(self, key: bytes, *indexes: int) -> None:
        """Move a key's range to these machines."""
        nodes = tuple(map(self.id, indexes))
        self.submit(PlaceRanges(((self.range_of(key).id, nodes),)))
        self.until(
            lambda: set(self.range_of(key).holders) == set(nodes) and not self.range_of(key).target_replicas
        )

    def stored(self, index: int, prefix: bytes) -> list[bytes]:
        """The keys with a prefix that a machine's store has, deleted ones included."""
        node = self.node(index)
        keys = node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).keys
        found = [key_of(stored) for stored, _ in node.ports.store.scan(DATA, keys.incarnation, keys.end)]
        return [each for each in found if each.startswith(prefix)]

    def let_pass(self, seconds: int) -> None:
        """Set all wall clocks ahead."""
        for machine in self.machines:
            machine.jump(seconds * 1_000_000)


class Serving(Seated):
    """A ring that can give each machine a seat. ``at`` picks the gateway that counts as the latest.

    Attributes:
        gateways: the last one of each machine. It hears of the other seats for as long as its own stands.
    """

    def __init__(self, nodes: int = 3, *, seed: int = 1) -> None:
        self.gateways: dict[int, SeatGateway] = {}
        super().__init__(nodes, seed=seed)

    def serve_on(self, *indexes: int) -> None:
        """End all seats, and give these machines seats in this order."""
        self.end_seats()
        self.until(lambda: not any(self.node(each.index).view.seats for each in self.machines))
        for index in indexes:
            self.add_seat(index)
        self.at(indexes[0])

    def add_seat(self, index: int, server: int = 0) -> None:
        super().add_seat(index, server)
        node, gateway = self.node(index), self.gateway
        self.gateways[index] = gateway
        node.seat.view_changed = lambda: node.view.seat_stands(gateway.seat) and gateway.view_changed()
        self.soon(index, node.seat.view_changed)

    def at(self, index: int) -> Serving:
        self.gateway, self.seat_index = self.gateways[index], index
        return self

    def end_seat(self, index: int) -> None:
        """Through the latest gateway's machine."""
        self.submit(LeaveSeat(self.gateways[index].seat))


class Client:
    """A connection to the latest gateway.

    Attributes:
        answers: the final ones by their requests' numbers, in the order of their arrival.
        holder_xids: of the answers ``WAITING``.
        readings: what the session has said to ``set_reading``.
        on_answer: if set, it gets the answers to the last request in place of ``answers``.
    """

    def __init__(self, ring: Seated) -> None:
        self.answers: dict[int, Answer] = {}
        self.holder_xids: list[int] = []
        self.readings: list[bool] = []
        self.on_answer: Callable[[Answer], None] | None = None
        self.is_closed = False
        self.session = ring.gateway.connect(self._take, self._closed, self.readings.append)
        self._ring, self._index, self._number = ring, ring.seat_index, 0
        self._head = b""

    def _take(self, data: bytes) -> None:
        data, self._head = self._head + data, b""
        size, number, status, flags, moment = protocol.ANSWER.unpack_from(data)
        if size > len(data):
            self._head = data
            return
        assert (size, self.is_closed, number in self.answers) == (len(data), False, False)
        answer = Answer(status, flags, moment, protocol.decode_cells(data, protocol.ANSWER.size))
        if status == protocol.WAITING:
            self.holder_xids.append(moment)
        elif self.on_answer is None:
            self.answers[number] = answer
        elif number == self._number:
            self.on_answer(answer)

    def _closed(self) -> None:
        self.is_closed = True

    def write(self, data: bytes) -> None:
        self._ring.soon(self._index, lambda: self.session.receive(data))

    def close(self) -> None:
        self._ring.soon(self._index, self.session.close)
        self._ring.until(lambda: self.is_closed)

    def send(self, verb: int, cells: Iterable[bytes | None] = (), **fields: int) -> int:
        """Send a request with the ``fields`` of ``encode_request``, and return its number."""
        self._number += 1
        self.write(protocol.encode_request(self._number, verb, cells, **fields))
        return self._number

    def wait(self, number: int) -> Answer:
        """Raises ``ConnectionResetError`` if the gateway closes the connection instead."""
        self._ring.until(lambda: number in self.answers or self.is_closed)
        if number not in self.answers:
            raise ConnectionResetError
        return self.answers[number]

    def ask(self, verb: int, cells: Iterable[bytes | None] = (), **fields: int) -> Answer:
        return self.wait(self.send(verb, cells, **fields))

    def ok(self, verb: int, cells: Iterable[bytes | None] = (), **fields: int) -> Answer:
        answer = self.ask(verb, cells, **fields)
        assert answer.status == OK, answer
        return answer

    def moment(self) -> int:
        return self.ok(protocol.MOMENT).moment

    def get(self, *keys: bytes, moment: int = NEW) -> list[bytes | None]:
        values: list[bytes | None] = []
        flags = MORE
        while flags & MORE:
            _, flags, moment, cells = self.ok(protocol.GET, keys[len(values) :], moment=moment)
            assert cells
            values += cells
        return values

    def scan(
        self, first: bytes, end: bytes, *, moment: int = NEW, count: int = 1000, backward: bool = False
    ) -> list[tuple[bytes, bytes]]:
        pairs, bounds, flags = [], [first, end], MORE
        while flags & MORE:
            asked = {"moment": moment, "count": count, "flags": protocol.BACKWARD * backward}
            _, flags, moment, cells = self.ok(protocol.SCAN, bounds, **asked)
            if flags & MORE:
                *cells, bounds[backward] = cells
            assert len(cells) <= 2 * count
            pairs += zip(cells[::2], cells[1::2], strict=True)
        return pairs

    def load(self, writes: Mapping[bytes, bytes | None]) -> None:
        self.ok(protocol.LOAD, [cell for pair in writes.items() for cell in pair])

    def commit(self, writes: Mapping[bytes, bytes | None], fates: Mapping[bytes, bytes] | None = None) -> int:
        """Return the commit's time."""
        fates = fates or {}
        return self.ok(protocol.COMMIT, cells_of(fates) + cells_of(writes), count=len(fates)).moment
