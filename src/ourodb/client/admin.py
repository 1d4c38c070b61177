"""The client of the admin API, for commands, backups and tests.

``call`` and ``stream`` ask one node; ``AdminClient`` fails over between the nodes of a cluster. None calls the address
of a folder's stopped node, because another cluster may have those ports.
"""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from itertools import chain, count
from typing import Any, Final, Self

import msgspec

from ourodb.base.addresses import host_and_port
from ourodb.client.credentials import SECRET_VARIABLE, Credentials, current
from ourodb.client.local.ring import shown
from ourodb.errors import ConfigurationProblem

ANSWER_SECONDS_MAX: Final = 10.0
CHANGE_SECONDS_MAX: Final = 30.0
"""Long enough for a change to reach every node, or for the node to learn where it hasn't."""
SILENCE_SECONDS_MAX: Final = 60.0
"""A command stops watching an operation when no node has reported on it for this long."""
POLL_SECONDS: Final = 0.5
RETRY_SECONDS: Final = 0.2
UNAUTHORIZED: Final = 401
RENEW: Final = (
    "renew the certificate or its authority, as with ouro certificates; a node needs no restart for that"
)

Reply = dict[str, Any]


class AdminError(Exception):
    """An admin request failed; the message is one line for the operator.

    Attributes:
        status: of the HTTP response; 0 if there was none.
        is_temporary: the same request may succeed later, or at another node.
    """

    def __init__(self, message: str, status: int = 0, *, is_temporary: bool = False) -> None:
        super().__init__(message)
        self.status = status
        self.is_temporary = is_temporary or status in (408, 503) or isinstance(self, NoAnswerError)


class NoAnswerError(AdminError):
    """No node responds at the address."""


class AdminClient:
    """The admin ports of one cluster. Requests go to the current node, and raise as the function ``call``.

    Inside a ``with`` block the client keeps its connection open, and serves one thread; otherwise any number.

    Attributes:
        address: of the current node.
        cluster_id: known after ``connect``.
        reached: by node, the address at which ``connect`` found it. Unlike the node's own, it may be a tunnel's.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        who: Credentials = current,
        *,
        first: int = 0,
        timeout_s: float = ANSWER_SECONDS_MAX,
        patience_s: float = 0,
        is_guarded: bool = False,
    ) -> None:
        """
        Args:
            first: index of the node to begin with.
            patience_s: how long ``ask`` repeats a request that fails temporarily.
        """
        self.addresses = list(dict.fromkeys(addresses))
        self.address = addresses[first % len(addresses)]
        self.who = who
        self.cluster_id = ""
        self.reached: dict[int, str] = {}
        self._timeout_s = timeout_s
        self._retry_timeout_s = patience_s
        self._is_guarded = is_guarded
        self._pool: dict[str, HTTPConnection] | None = None

    def __enter__(self) -> Self:
        self._pool = {}
        return self

    def __exit__(self, *exc: object) -> None:
        while self._pool:
            self._pool.popitem()[1].close()
        self._pool = None

    def call(self, path: str, body: object = None, timeout_s: float = 0) -> Reply:
        """Send a request to the current node, and to no other."""
        timeout_s = timeout_s or self._timeout_s
        return call(
            self.address,
            path,
            body,
            timeout_s=timeout_s,
            who=self.who,
            is_guarded=self._is_guarded,
            pool=self._pool,
        )

    def ask(self, path: str, body: object = None, timeout_s: float = 0) -> Reply:
        """Send a request that is safe to repeat to each node in turn, until one responds."""
        until_s = time.monotonic() + self._retry_timeout_s
        causes: dict[str, None] = {}
        for _ in count() if self._retry_timeout_s else self.addresses:
            try:
                return self.call(path, body, timeout_s)
            except AdminError as error:
                if self._retry_timeout_s and error.is_temporary and time.monotonic() < until_s:
                    time.sleep(RETRY_SECONDS)
                elif self._retry_timeout_s or not isinstance(error, NoAnswerError):
                    raise
                reason = str(error)
                causes[_cause_of(error.__cause__) if error.__cause__ else reason] = None
            self.next_node()
        if len(self.addresses) > 1:
            reason = f"none of {', '.join(self.addresses)} answers ({'; '.join(causes)})"
        advice = "name a node with --admin HOST:PORT, or the folder of a ring with --data"
        raise NoAnswerError(f"{reason}; {RENEW if any('expired' in one for one in causes) else advice}")

    def change(self, path: str, body: object) -> Reply:
        """Send a request only to the first node that is up: a node that responds late may still have accepted it."""
        self.ask("/metadata")
        return self.call(path, body, CHANGE_SECONDS_MAX)

    def poll(self, path: str, *, may_end: bool = False) -> Reply:
        """Fetch a report on an operation that goes on while the nodes are busy or away; raises only after a while.

        Args:
            may_end: the operation stops the node that is asked, so its silence is raised at once.
        """
        until_s = time.monotonic() + SILENCE_SECONDS_MAX
        while True:
            try:
                return self.ask(path)
            except AdminError as error:
                if time.monotonic() > until_s or (may_end and isinstance(error, NoAnswerError)):
                    raise
            time.sleep(POLL_SECONDS)

    def connect(self) -> Reply:
        """Turn to a node that responds, the current one if it does, and return its status report.

        The first call fixes the cluster, because from another machine a node's address may lead to a different one.
        """
        if not self.cluster_id:
            status = self.ask("/status", timeout_s=ANSWER_SECONDS_MAX)
            self.cluster_id, self.who = status["cluster_id"], self.who.beyond(split(self.address))
            return self._turn_to(self.address, status)
        for address in dict.fromkeys([self.address, *self.addresses]):
            with suppress(AdminError):
                status = call(address, "/status", who=self.who)
                if status["cluster_id"] == self.cluster_id:
                    return self._turn_to(address, status)
        raise NoAnswerError(f"no node answers on {', '.join(self.addresses)}")

    def learn(self, addresses: Iterable[str]) -> None:
        """Add the admin addresses of other nodes. A job stays with its own node, which alone knows its key."""
        if not self.who.key:
            self.addresses = list(dict.fromkeys([*self.addresses, *filter(None, addresses)]))

    def next_node(self) -> None:
        self.address = self.addresses[(self.addresses.index(self.address) + 1) % len(self.addresses)]

    def _turn_to(self, address: str, status: Reply) -> Reply:
        self.address = address
        self.reached |= {one["id"]: address for one in status["members"] if one["is_this_node"]}
        return status


def call(
    address: str,
    path: str,
    body: object = None,
    *,
    timeout_s: float = ANSWER_SECONDS_MAX,
    who: Credentials | None = None,
    is_guarded: bool = False,
    pool: dict[str, HTTPConnection] | None = None,
) -> Reply:
    """Send a request to one node, and return its response.

    Args:
        address: HOST:PORT.
        body: None for a GET. A POST sends bytes as they are, and a dict or a Struct as JSON.
        who: the credentials; by default those of this command.
        is_guarded: the route always needs them. A first request without them would be audited as a refusal.
        pool: open connections by address, to take one from and to leave it in.
    Raises:
        NoAnswerError: no node responds there.
        AdminError: the node refuses, the server isn't a node, or the address is malformed.
    """
    kind = "application/octet-stream" if isinstance(body, bytes) else "application/json"
    sent = body if isinstance(body, bytes | None) else json.dumps(body, default=msgspec.to_builtins).encode()
    headers = {} if sent is None else {"Content-Type": kind}
    with stream(
        address, path, sent, headers=headers, timeout_s=timeout_s, who=who, is_guarded=is_guarded, pool=pool
    ) as response:
        return _decode(f"{address}{path}", response)


@contextmanager
def stream(
    address: str,
    path: str,
    body: bytes | None = None,
    *,
    headers: Mapping[str, str] | None = None,
    timeout_s: float = ANSWER_SECONDS_MAX,
    who: Credentials | None = None,
    is_guarded: bool = False,
    pool: dict[str, HTTPConnection] | None = None,
) -> Iterator[HTTPResponse]:
    """As ``call``, but leaves the response to be read in the block."""
    place, who = split(address), who or current
    if who.is_stopped(place):
        raise NoAnswerError(f"the node in {shown(who.homes[place])} doesn't run")
    connection = (pool or {}).pop(address, None) or connection_to(*place, timeout_s, who)
    own, response = who.authorizations(place), None
    try:
        if connection.sock:
            connection.sock.settimeout(timeout_s)
        authorizations = (list(own) or [""]) if is_guarded or who.key else chain([""], own)
        with response_to(connection, path, body, headers or {}, authorizations) as response:
            if response.status not in (200, 206):
                refusal = _decode(f"{address}{path}", response)
                reason = str(refusal.get("error", f"{response.status} {response.reason}"))
                if response.status == UNAUTHORIZED:
                    raise not_admitted(address, reason, who)
                raise AdminError(reason, response.status)
            yield response
        if pool is not None and connection.sock:
            pool[address] = connection
    except (HTTPException, OSError) as error:
        if response is None and isinstance(error, HTTPException):
            # A node that dies before it responds looks the same.
            raise AdminError(
                f"what listens on {address} is no admin port of a node; that is 7070, unless --admin-port says"
                " otherwise (or it speaks TLS: ouro --tls-ca FILE ...)",
                is_temporary=True,
            ) from error
        raise NoAnswerError(f"no node answers on {address} ({_cause_of(error)})") from error
    except UnicodeError as error:
        raise AdminError(f"'{address}' isn't HOST:PORT") from error
    finally:
        if address not in (pool or {}):
            connection.close()


def _cause_of(error: BaseException) -> str:
    """Return why a connection has failed, without the source locations that OpenSSL's errors include."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _decode(url: str, response: HTTPResponse) -> Reply:
    text = response.read()
    with suppress(ValueError):
        if isinstance(found := json.loads(text), dict):
            return found
    raise AdminError(f"{url}: {response.status} {response.reason}", response.status)


def not_admitted(address: str, reason: str, who: Credentials) -> AdminError:
    """The error for a node that doesn't know who asks, with the ways to tell it."""
    if split(address) in who.homes and not who.user:
        return AdminError(
            f"{address} requires a login, and its secret is in no file that you can read; say it with"
            f" {SECRET_VARIABLE}=..., or log in: ouro --user NAME ..."
        )
    return AdminError(
        f"{address}: {reason} (ouro --user NAME ...), or name with --data the folder of a node on this machine"
    )


def connection_to(host: str, port: int, timeout_s: float, who: Credentials) -> HTTPConnection:
    """Create an HTTP or HTTPS connection, without connecting yet.

    Raises:
        AdminError: the TLS files can't be used.
    """
    try:
        context = who.trust_at((host, port)).context()
    except ConfigurationProblem as error:
        raise AdminError(str(error)) from error
    if context is None:
        return HTTPConnection(host, port, timeout=timeout_s)
    return HTTPSConnection(host, port, timeout=timeout_s, context=context)


def response_to(
    connection: HTTPConnection,
    path: str,
    body: bytes | None,
    headers: Mapping[str, str],
    authorizations: Iterable[str],
) -> HTTPResponse:
    """Send a request with each authorization in turn until the node accepts one; an empty one sends no header."""
    if not connection.sock:
        connection.connect()
        # The operator may use a host name that the node doesn't know, and the node refuses those: web pages could use
        # them. So the Host header has the node's IP address.
        connection.host = connection.sock.getpeername()[0]
    reply = None
    for authorization in authorizations:
        if reply is not None:
            reply.read()
        proof = {"Authorization": authorization} if authorization else {}
        connection.request("GET" if body is None else "POST", path, body, {**headers, **proof})
        reply = connection.getresponse()
        if reply.status != UNAUTHORIZED:
            break
    assert reply is not None
    return reply


def split(address: str, usual_port: int | None = None) -> tuple[str, int]:
    """As ``host_and_port``, but raises AdminError."""
    try:
        return host_and_port(address, usual_port)
    except ValueError:
        raise AdminError(f"'{address}' isn't HOST:PORT") from None


def call_all(
    addresses: Sequence[str],
    path: str,
    body: object,
    *,
    timeout_s: float,
    who: Credentials | None = None,
) -> dict[str, Reply | AdminError]:
    """Send a request to several nodes in parallel, and return each one's response or error."""

    def call_one(address: str) -> Reply | AdminError:
        try:
            return call(address, path, body, timeout_s=timeout_s, who=who)
        except AdminError as error:
            return error

    with ThreadPoolExecutor(len(addresses)) as pool:
        return dict(zip(addresses, pool.map(call_one, addresses), strict=True))
