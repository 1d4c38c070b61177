"""The requests of open transactions, as a client sends them to the seat's gateway. All numbers are big-endian.

request: ``u32 size | u32 number | u8 verb | u8 mode | u16 flags | u32 count | u64 moment | cells``
answer:  ``u32 size | u32 number | u8 status | u8 trips | u16 flags | u64 moment | cells``
cell:    ``i32 length | bytes``; the length -1 is *null*

The size includes the header. A connection has one transaction at a time, which its first request begins. The gateway
carries out a connection's requests in their order, and an answer repeats its request's number. A client that gives up
on an answer skips it when it comes. Reads show only what is committed or loaded: the client keeps its own writes.
The *trips* of a read, a lock or a count are how often it has waited for another node, one wait after the other.

A *client* is a process of a PostgreSQL server, and the *seat* is that server's registration. A *moment* is a snapshot
timestamp, but many verbs use that field for another number. A *space* is the keys of one table or index. The *head* is
the catalog's version: the number of the last entry in the catalog's log. See docs/internals/glossary.md for more.

Client and gateway come in one package, so this protocol is no promise between releases.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final, NewType

from ourodb.base.timeline import Timeline
from ourodb.storage.records import key_values
from ourodb.storage.records.key_values import MOVED as MOVED
from ourodb.storage.records.pieces import decode_cells as decode_cells
from ourodb.storage.records.pieces import encode_cells as encode_cells

REQUEST: Final = struct.Struct(">IIBBHIQ")
ANSWER: Final = struct.Struct(">IIBxHQ")
_ANSWER_WITH_TRIPS: Final = struct.Struct(">IIBBHQ")

# Verbs

ClientVerb = NewType("ClientVerb", int)
"""What a request asks for. The gateway's own requests to the leaders have the kinds of ``steps``."""

HELLO: Final = ClientVerb(1)
"""The first request of a connection. ``moment`` is the number of the server's seat, and a gateway that belongs to
another server closes the connection. ``count`` is the client's process id; a process may have several connections. With
``NO_WAIT`` the request has no answer.
"""
MOMENT: Final = ClientVerb(2)
"""Asks for a snapshot timestamp without reading: the answer's ``moment`` is the one that a read would get.

The request's cell (u64) is the moment up to which the server's row cache is current, and a time as ``moment`` accepts
any moment from then on. The answer has a cell with the catalog's head and the era (u64 each).
Then come the time (u64) and the bytes of each later invalidation: the keys that another server's commit wrote.
"""
GET: Final = ClientVerb(3)
"""Reads single keys, which are the cells. Answers with the moment, and the value of each key or null. With ``MORE`` the
answer covers only the first keys, and the client asks again for the rest.
"""
SCAN: Final = ClientVerb(4)
"""Reads a span of keys. Cells: the first key, and the end, which is left out. Answers with the moment, and the key and
value of at most ``count`` rows. With ``MORE`` the span isn't finished, however few rows came, and a last cell says
where to go on: the new first key, or with ``BACKWARD`` the new end.

Further cells name later spans of the same space. The answer may then also have rows from between the spans.
"""
LOCK: Final = ClientVerb(5)
"""Takes row locks, and reads the rows. Cells: distinct keys, which are locked in ``mode``, the least first. ``count``
is the current savepoint, and ``moment`` the transaction's xid, which its waiters are told.

``WAITING`` may come first. The final answer has the newest value of each key, null, or ``MOVED``, and as its moment
the latest time of these values.
"""
UNLOCK: Final = ClientVerb(6)
"""Ends a wait for a lock, and releases the locks taken in the savepoints from ``count`` on; 0 ends the transaction.
With keys as its cells, it only undoes what the last ``LOCK`` took of these keys. It has no answer.
"""
COMMIT: Final = ClientVerb(7)
"""Commits the transaction's writes, and answers with the commit's time. The transaction ends whatever the answer.

Cells: ``count`` pairs of a space and its fate (such as ``MADE`` or ``DROPPED``), then pairs of a key and its value,
null or ``MOVED``, ascending. Spaces that the transaction has filled by ``LOAD`` and doesn't list here are dropped.

If the first key is ``HEAD_KEY``, the commit adds an entry to the catalog's log. That key's value (u64) is the entry's
number. The entry's pieces from 1 on are among the keys, and the gateway adds piece 0.
"""
LOAD: Final = ClientVerb(8)
"""Fills a space that this transaction is creating. Cells: pairs of a distinct key and its value or null, all of that
space. They are written at once, ahead of the commit, and not atomically.
"""
LEVEL: Final = ClientVerb(9)
"""Answers with the cluster's feature level in ``moment``. Cells: a number that each restore changes; a byte if a disk
is full; and the number of the latest seat, followed by those of the standing ones (u64 each).
"""
SIZE: Final = ClientVerb(10)
"""Measures tables or indexes. Cell: a space, or a shorter prefix for all live spaces under it except the catalog's.
Answers in ``moment`` with the bytes of their keys and values, with each space's rounded up to a multiple of ``count``.
The client's next request cancels it.
"""
READ_SET: Final = ClientVerb(11)
"""Names what a serializable transaction has read as of ``moment``. Cells: the first key and the end of ascending spans.
Its commit gets ``UNSERIALIZABLE`` if another transaction has changed a key in these spans since, or is about to. The
request has no answer, unless it is ``EARLY``.
"""
FLUSH: Final = ClientVerb(12)
"""Moves the transaction's locks from the nodes' memory to their disks, except the catalog's. With cells, it moves these
writes of the coming ``COMMIT`` instead: pairs of a key outside the catalog and its value. No key is written twice, and
no rollback to a savepoint follows. The writes of a space should ascend from request to request, or the replicas have to
merge their blocks. After a failure the transaction can't commit. The gateway may also flush locks unasked. With
``NO_WAIT`` this only answers in ``moment`` whether any were flushed, and in the cells the first key and the end of each
of a few spans that cover the flushed writes.
"""
SHARDS: Final = ClientVerb(13)
"""Shows, splits or places the ranges of a table: ``mode`` is a ``ShardTask``. The answer's ``moment`` says whether the
task has changed any span. Without cells it is the count of all spans, and for ``SHOW`` the count of those that cover
only a part of the space.
"""
SAMPLE: Final = ClientVerb(14)
"""Draws a random sample of *blocks*, the small spans into which the store's indexes cut the keys. Cells: the first key,
and the end. Each block in a first part of this span is chosen with the probability ``moment``, a fixed-point number
with ``FRACTION_BITS``; ``count`` is the seed.

Answers with that part's end, then the first key and the end of each chosen block, and in ``moment`` with an estimate of
the number of all blocks in that part; 0: unknown. The client's next request cancels it.
"""
HEARD: Final = ClientVerb(15)
"""Tells the gateway how far its server has got, perhaps through another gateway: the server's last ``moment``, and a
cell with its head and that moment's era (u64 each). The client's next request waits until the gateway knows which
spaces the catalog's log has created and dropped up to that head. It has no answer.
"""
COUNT: Final = ClientVerb(16)
"""Draws numbers from a sequence. Cells: the sequence's key, and a ``COUNTING``. Answers with a ``COUNTED``."""
BROADCAST_LOCKS: Final = ClientVerb(17)
"""Sets the strong locks that lock proxies are to hold for the client on every server. The request has the list of all
of them; the client already holds the first ``count``, and the rest are new. Several new locks need ``NO_WAIT``. Answers
once all servers hold just these locks, and have applied the entry ``moment`` of the catalog's log.

The first cell has the number (u32) of leading locks that stay from the client's last list, its ``deadlock_timeout`` in
ms (u32), and the locks whose unfinished broadcasts are to give way to this one. Each further cell is one of the
remaining locks. The gateway reads only a lock's first ``TAG_BYTES``, which name its object.
"""
ADOPT: Final = ClientVerb(18)
"""From the applier, which replays other servers' DDL: it has applied the catalog's log up to the entry ``moment``. The
answer waits for the next entry that this server didn't write. It has that entry's commit time, and as cells its number
(u64) and its pieces.
"""
WATCH: Final = ClientVerb(19)
"""From the launcher, which starts the server's workers: it has started ``count`` lock proxies so far. ``moment`` is the
server's number. Cells: a ``WAIT`` for each long lock wait on the server, and each process that blocks it.

The answer waits until there is work: a higher count of lock proxies as ``moment``, cells that name waits to end as
deadlocked, or ``MORE`` if the server may accept logins and the request lacks ``IS_OPEN``.
"""
NOTIFY: Final = ClientVerb(20)
"""Sends a commit's notifications to the other servers. The first request comes before the commit, and only announces
them: it has ``MORE`` and no cells, and is answered at once. The later ones have the notifications as cells, and
``MORE`` except in the last. Each is answered once all servers have queued its cells. After an abort, a request without
cells and without ``MORE`` withdraws the announcement, and gets no answer.
"""
LISTEN: Final = ClientVerb(21)
"""From the notifier, which queues other servers' notifications here: it has finished the last message. Answers with the
next notifications, or without cells if some may have been lost.
"""
STATUS: Final = ClientVerb(22)
"""Asks other servers about their sessions, locks or counters, or signals a session. Cells: the request for the server
with the number ``count``, or for all if that is 0. The answer begins with two cells of ``PROCESS_PAIR``: each lock
proxy with the backend that it serves, and each waiter for a row with the holder. The servers' replies follow.
"""
SERVE_STATUS: Final = ClientVerb(23)
"""From the worker that carries out ``STATUS`` requests on this server. Cells: its reply to the last one; ``count`` is 0
if it has just started and had none. Answers with the next request.
"""
GLOBAL_LOCK: Final = ClientVerb(24)
"""Takes an advisory lock, or the lock of a new name, at the cluster's lock manager. Cell: the lock's tag, and a byte
that is 1 for a shared lock. With ``NO_WAIT`` the answer may be ``BUSY``; without it, ``WAITING`` may come first.
"""
GLOBAL_UNLOCK: Final = ClientVerb(25)
"""Cells: global locks, held or awaited; without cells, all. Answers once the manager has released them."""
BEGIN_XID: Final = ClientVerb(26)
"""Answers with a new global transaction id (u64), and the time from which it is open. It aborts the client's last id,
as the end of the connection does. With ``GIVE_UP`` it only uses an id up, and leaves the client's own alone.
"""
END_XID: Final = ClientVerb(27)
"""Ends a global transaction id. Without flags or cells it says that the client has committed its id, and has no answer.
With ``GIVE_UP`` it aborts the client's id. With other ids as cells, it aborts those of them that are still open. Both
are answered once the ids have ended.
"""
LOCK_PROXY: Final = ClientVerb(28)
"""From a lock proxy, which holds one backend's strong locks on this server: it has carried out the lock request with
the number ``moment``, or with 0 none yet. A cell has the error, if that has failed.

It gets an answer for each new lock request, whose number is the answer's ``moment``. The first cell has a
``PROXY_HEADER`` and the proxy's ``application_name``, the second the number (u32) of leading locks that stay from the
last list, and each further cell a lock. With ``NO_WAIT`` the proxy doesn't wait for the new locks. After ``BUSY`` it is
to exit.
"""
CHANGES: Final = ClientVerb(29)
"""Takes a page of a change scan (``change_pages``): the keys that changed after the time in the cell (u64), and up to
``moment``, which is no later than some ``LASTING`` moment. ``count`` is the page's number, and 0 begins a scan. Answers
with the page as its cell, and with ``MORE`` unless that is the last.
"""

CALLS: Final = (
    BROADCAST_LOCKS,
    ADOPT,
    WATCH,
    NOTIFY,
    LISTEN,
    STATUS,
    SERVE_STATUS,
    GLOBAL_LOCK,
    GLOBAL_UNLOCK,
    BEGIN_XID,
    END_XID,
    LOCK_PROXY,
)
"""The verbs that concern the other servers (``gateway.servers``). The client's next request cancels such a call."""

# Tasks of shards

ShardTask = NewType("ShardTask", int)
"""The ``mode`` of a ``SHARDS``."""

SHOW: Final = ShardTask(0)
"""Cell: a space. Answers for each of its ranges with the first key, the end, and the further columns of
``ourodb.shards`` as text.
"""
SPLIT: Final = ShardTask(1)
"""Cells: the keys at which ranges are to begin."""
PLACE: Final = ShardTask(2)
"""Cells: the first key, the end, the replicas as JSON, and each data centre of the leaders. With neither, it clears."""
INHERIT: Final = ShardTask(3)
"""Cells: a new space, the one that it replaces, and that of its table. The last two may be empty."""
BORDERS: Final = ShardTask(4)
"""Cells: a first key, and an end. Answers with the keys between them at which the wanted replicas or leaders change."""
FOLLOW: Final = ShardTask(5)
"""Places a span like other keys. Cells: its end, and then pairs of such another key and a *border* in the span. From
each border up to the next greater one, the span gets the other key's replicas and leaders. It begins at the least.
"""

# Moments

NEW: Final = 0
"""The gateway takes a new moment."""
NEWEST: Final = (1 << 64) - 1
"""Each key's newest value, which needs no history. Several keys need not be of one moment; the answer's covers them."""

# Modes

LockMode = NewType("LockMode", int)
"""The ``mode`` of a ``LOCK``: the strength of a row lock, as in PostgreSQL."""

KEY_SHARE: Final = LockMode(0)
SHARE: Final = LockMode(1)
NO_KEY_UPDATE: Final = LockMode(2)
UPDATE: Final = LockMode(3)
LOCK_MODES: Final = (KEY_SHARE, SHARE, NO_KEY_UPDATE, UPDATE)
CONFLICTS: Final = (0b1000, 0b1100, 0b1110, 0b1111)
"""For each mode, a bit for each mode that it waits for."""

# Flags of requests

BACKWARD: Final = 1
"""On a ``SCAN``: read the keys in descending order."""
NO_WAIT: Final = 2
"""Answer ``BUSY`` if an open transaction holds one of the keys, or if several are too large; lock none then.
A ``SCAN`` answers so if one of its keys has an intent, or if its ranges don't answer soon.
"""
IF_PRESENT: Final = 4
"""On a ``LOCK``: lock only rows that exist. A key without a value is neither waited for nor kept locked."""
IF_ABSENT: Final = 8
"""On a ``LOCK``: check that a unique key is free, and reserve it (a *claim*). The request waits only for holders in the
mode ``UPDATE``, and keeps no lock on a key that has a value.
"""
GIVE_UP: Final = 16
"""On an ``UNLOCK`` right behind a ``COMMIT``: abort that commit if possible. It still gets its answer."""
IS_OPEN: Final = 32
"""On a ``WATCH``: the server already accepts logins."""
UPGRADE: Final = 64
"""On a ``BROADCAST_LOCKS``: the backend holds a lock that keeps others from taking the new one."""
WITH_TIMES: Final = 128
"""On a ``SCAN``: the time of its commit (u64) follows each value."""
LASTING: Final = 256
"""On a ``MOMENT``: answer only with a time as a commit gets it, which no later seat's commits can precede."""
PAST: Final = 512
"""On a read: a user has asked for this past moment, which may be from before the gateway's start."""
WITH_HEAD: Final = 1024
"""On a ``LOCK``: the answer's last cell (u64) names the entry of the catalog's log that the server must have applied
to decode the values. The cell is missing if only the timestamp oracle can tell.
"""
FIRST_FREE: Final = 2048
"""On a ``LOCK`` of ascending keys with ``NO_WAIT`` and ``IF_PRESENT``: lock only the first key that has a value and no
holder. The cells of held keys, and of those after it, are null.

A number above the ``XID_BITS`` of ``moment`` asks for the first so many free keys.
"""
REPLAYER: Final = 4096
"""On a ``HELLO``, only in a standby cluster: the client replays the primary's change log. Its ``FLUSH`` and ``COMMIT``
may write any key, also states and piece 0 of entries, and the gateway adds none. The pairs that its ``COMMIT`` counts
are the spaces that it makes or ends, each with null, or with the state of an end that no entry tells of. That commit's
time is later than the request's ``moment``.
"""
EACH: Final = 8192
"""On a ``SCAN``: read up to ``count`` rows of each span, which may be of any space and in any order. The answer has a
cell for each of the first spans: the flags (u8) and the cells of a ``SCAN`` of its own, or null if it wasn't read.

With a ``mode``, the spans form that many *parts* of equal length, rounded up, and each part is read like one ``SCAN``
with several spans. A ``GET`` with ``EACH`` divides its keys likewise, and has a cell for each of the first parts.
"""
EARLY: Final = 16384
"""On a ``READ_SET`` that takes long to check: check it now, and answer, so that the commit's own check is short. A
later ``READ_SET`` must have at least these keys. The next request cancels it.
"""
PATIENT: Final = 32768
"""On a ``SCAN`` with ``NO_WAIT``: its rows would save many requests, so its ranges have longer to answer. On a
``BROADCAST_LOCKS`` with ``NO_WAIT``: the locks are for a standby cluster's replay. All servers are asked at once.
"""

# Flags of answers

MORE: Final = 1

# Statuses

ClientStatus = NewType("ClientStatus", int)
"""How a request has ended. The leaders answer the gateway with the statuses of ``steps``."""

OK: Final = ClientStatus(0)
WAITING: Final = ClientStatus(1)
"""``moment`` is the xid of a holder that the lock waits for, or 0 for another server's. Another answer follows."""
BUSY: Final = ClientStatus(2)
ABORTED: Final = ClientStatus(3)
"""Nothing was committed, and a new transaction may succeed."""
HISTORY_GONE: Final = ClientStatus(4)
TOO_LARGE: Final = ClientStatus(5)
DISK_FULL: Final = ClientStatus(6)
FAILED: Final = ClientStatus(7)
"""Any other failure; nothing was committed. A commit without an outcome waits, until it has one or the seat ends."""
STOPPING: Final = ClientStatus(8)
"""The server is shutting down, and its gateway begins no more commits."""
DEADLOCK: Final = ClientStatus(9)
UNSERIALIZABLE: Final = ClientStatus(10)
RELAYED: Final = ClientStatus(11)
"""The message is that of a lock proxy, and begins with its SQLSTATE."""
INVALID: Final = ClientStatus(12)
"""A user has asked for shards that are impossible."""
ENDED: Final = ClientStatus(13)
"""Answers no request: the seat has ended for this reason, and the socket closes. A commit may have taken place."""
READ_ONLY: Final = ClientStatus(14)
"""The cluster is a standby, and the request would write."""

NO_ERRORS: Final = (OK, WAITING, BUSY)
"""With any other status, the first cell is a message in UTF-8. A detail and a cause may follow."""

# Spaces

SPACE_BYTES: Final = key_values.SPACE_BYTES
"""The length of a space's prefix. Dropping a shorter prefix drops all spaces under it. Other clients may read or drop a
new space only once its maker has the answer to its commit.
"""
OWN_SPACE: Final = bytes(SPACE_BYTES)
"""The gateway's own space, which holds the states of the others. No client writes it."""
MADE: Final = b"m"
DROPPED: Final = b"d"

HEAD_KEY: Final = OWN_SPACE[:-2]
"""The number of the last entry in the catalog's log. It is the lowest key, so the timestamp oracle leads its range."""
ENTRIES: Final = OWN_SPACE[:-1] + b"\x04"
"""The space of the catalog's log. The number of an entry (u64) follows, and that of a piece (u32)."""

ABORTED_XIDS: Final = OWN_SPACE[:-1] + b"\x01xids/aborted/"
OPEN_XIDS: Final = OWN_SPACE[:-1] + b"\x01xids/open/"
"""A global transaction id follows each of these two prefixes, and the value is its server's seat (u64 each)."""
COMMITTED_XIDS: Final = OWN_SPACE[:-1] + b"\x01xids/committed/"
LAST_XIDS: Final = OWN_SPACE[:-1] + b"\x01xids/last/"
LOCAL_XIDS: Final = OWN_SPACE[:-1] + b"\x01xids/local/"
"""The keys of ``commit_timestamps.c``. A place in its ring, a backend's number, or a block of ids follows (u32)."""
XID_COUNTER_KEY: Final = OWN_SPACE[:-1] + b"\x01xids/sequence"
XID_COUNTER: Final = struct.Struct(">QQ8s")
"""The value of ``XID_COUNTER_KEY``: the first id, the next one, and ``LEVEL``'s number that each restore changes."""

SERVERS_KEY: Final = OWN_SPACE[:-1] + b"\x01servers"
"""Holds a JSON object with the seat of each server number (``server_numbers``)."""

COUNTERS_KEY: Final = OWN_SPACE[:-1] + b"\x01counters/"
"""The first key of each commit that saves the counters of tables and indexes. A draining seat still takes these."""

POSITIONS: Final = OWN_SPACE[:-1] + b"\x01replayed/"
POSITION: Final = struct.Struct(">QQQ")
"""A standby's id follows that prefix, in decimal. The value begins with the primary's timestamp up to which all is
replayed, the same as wall time, and the end of the newest segment that the replayer has seen.
"""

FRACTION_BITS: Final = 52
"""The binary places of the probability in a ``SAMPLE``."""

XID_BITS: Final = 32
"""The low bits of a ``LOCK``'s ``moment``, which hold the xid."""

SHARD_CELLS: Final = 7
"""The number of cells for each range in the answer to ``SHOW``."""

# Cells of calls and counts

HEAD_AND_ERA: Final = struct.Struct(">QQ")
TAG_BYTES: Final = 16
WAIT: Final = struct.Struct(f">IIQ{TAG_BYTES}s")
"""The waiting process, one that blocks it, since when, and the object."""
PROXY_HEADER: Final = struct.Struct(">III")
"""The origin's process if that is on this server, the count of its new locks, and its ``deadlock_timeout`` in ms."""
LOCAL_PID_BITS: Final = 22
"""Linux's process ids have at most this many bits. In the cluster's ids, the server's number stands above them."""
PROCESS_PAIR: Final = struct.Struct(">IIQ")
"""The cluster's ids of two processes, and since when the first waits for the second, if it does."""
COUNTING: Final = struct.Struct(">qqq?qQq")
"""The increment, the first and the last value, whether it cycles, and how many numbers are wanted. With a ticket, the
count that had it gives back all after a value, unless a client has counted since.
"""
COUNTED: Final = struct.Struct(">qq?Q")
"""The first number and how many there are, or else the last value and whether it was given; and a ticket."""


def is_catalog_key(key: bytes) -> bool:
    """Whether a key belongs to the catalog or the system's own data, rather than to a user's table or index.

    The prefix of such a key has two halves of four bytes, of which at least one is zero. A nearly full disk still
    accepts writes of these keys.
    """
    return key[:4] == b"\0\0\0\0" or key[4:SPACE_BYTES] == b"\0\0\0\0"


def is_of_long_value(key: bytes) -> bool:
    """Whether a key holds a long value or a chunk of one, apart from the row that it belongs to (``format/chunks.h``).

    Such a key adds to a table's bytes, but not to its count of rows.
    """
    return len(key) - SPACE_BYTES in (15, 19) and key[SPACE_BYTES] == 0


def encode_request(
    number: int,
    verb: ClientVerb,
    cells: Iterable[bytes | None] = (),
    *,
    mode: int = 0,
    flags: int = 0,
    count: int = 0,
    moment: int = NEW,
) -> bytes:
    body = encode_cells(cells)
    return REQUEST.pack(REQUEST.size + len(body), number, verb, mode, flags, count, moment) + body


def encode_head(
    number: int, status: ClientStatus, moment: int, body_bytes: int, flags: int, trips: int = 0
) -> bytes:
    return _ANSWER_WITH_TRIPS.pack(ANSWER.size + body_bytes, number, status, min(trips, 255), flags, moment)


def encode_answer(
    number: int, status: ClientStatus, moment: int = 0, body: bytes = b"", flags: int = 0
) -> bytes:
    """Encode an answer whose cells are already encoded in ``body``."""
    return encode_head(number, status, moment, len(body), flags) + body


def cells_of_timeline(timeline: Timeline) -> list[bytes]:
    """Encode the known jumps of the wall clocks, by which the extension converts a user's time into a timestamp.

    All go into one cell, in the layout that ``timeline.c`` reads. Without a jump there is no cell.
    """
    steps = [
        struct.pack(">4q", one.since_us, one.until_us if one.is_resolved else 0, one.at_us, one.timestamp_us)
        for one in timeline.steps
    ]
    return [b"".join(steps)] if steps else []
