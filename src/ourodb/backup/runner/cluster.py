"""The runner's requests to the admin ports of a cluster.

One node coordinates a run, and passes requests on to the others. When it falls silent, the runner turns to another: one
that the operator named, or one that the cluster has named since.
"""

from __future__ import annotations

import http.client
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from ourodb.backup.manifest import Copy
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.upload import SourceError
from ourodb.base.limits.backup import TARGET_CHUNK_BYTES
from ourodb.client.admin import (
    CHANGE_SECONDS_MAX,
    UNAUTHORIZED,
    AdminError,
    NoAnswerError,
    call,
    connection_to,
    first_up,
    split,
)
from ourodb.client.credentials import current

NO_SUCH_ROUTE: Final = ": 404 Not Found"


class Cluster:
    """A cluster, as the runner reaches it. Several threads may ask at a time.

    Attributes:
        address: of the node that coordinates.
        who: the credentials for all its nodes.
        id: the cluster's.
    """

    def __init__(self, addresses: Sequence[str]) -> None:
        """Raises AdminError as ``first_up``."""
        self.address = first_up(addresses)
        self.who = current.beyond(split(self.address))
        self._addresses = list(addresses)
        self._known: dict[int, str] = {}
        self.id = ""
        self._is_member(self.address)

    def learn(self, addresses: Iterable[str]) -> None:
        """Note the admin addresses of other nodes. A job stays with its own node, which alone knows its key."""
        if not self.who.key:
            self._addresses = list(dict.fromkeys([*self._addresses, *filter(None, addresses)]))

    def address_of(self, copy: Copy) -> str:
        """Where a copy's files are. An address that has worked goes first: it may be that of a tunnel."""
        return self._known.get(copy.node, copy.admin)

    def turn(self) -> None:
        """Stay with the node if it answers, and else take the first other that does. Raises NoAnswerError."""
        for address in dict.fromkeys([self.address, *self._addresses]):
            try:
                # From another machine, a node's address may lead to a different cluster.
                if self._is_member(address):
                    self.address = address
                    return
            except AdminError:
                continue
        raise NoAnswerError(f"no node answers on {', '.join(self._addresses)}")

    def ask(
        self, path: str, body: Mapping[str, Any], timeout_s: float = CHANGE_SECONDS_MAX
    ) -> dict[str, Any]:
        """Send a request to the node that coordinates. Raises as ``call``."""
        try:
            return call(self.address, path, body, timeout_s=timeout_s, who=self.who, is_guarded=True)
        except AdminError as error:
            if str(error).endswith(NO_SUCH_ROUTE):
                raise AdminError(
                    f"the node at {self.address} is of a version without backups; upgrade all nodes, or use"
                    " ouro snapshot"
                ) from error
            raise

    def lineage(self) -> Lineage | None:
        """The cluster's lineage; None if the node is of an older release. Raises as ``call``."""
        try:
            return msgspec.convert(self.ask("/backup/lineage", {}), Lineage)
        except AdminError as error:
            if str(error.__cause__).endswith(NO_SUCH_ROUTE):
                return None
            raise

    def download(self, address: str, run: int, name: str, start: int) -> Iterator[bytes]:
        """A file of the copy of the node at this address, from an offset on. It may end early.

        Raises:
            NoAnswerError: the connection fails.
            SourceError: the node refuses.
        """
        place = split(address)
        path = f"/backup/file?{urlencode({'run': run, 'name': name})}"
        headers = {"Range": f"bytes={start}-"} if start else {}
        try:
            with closing(connection_to(*place, CHANGE_SECONDS_MAX, self.who)) as connection:
                connection.connect()
                # As in ``exchange``.
                connection.host = connection.sock.getpeername()[0]
                for authorization in list(self.who.authorizations(place)) or [""]:
                    connection.request("GET", path, headers={**headers, "Authorization": authorization})
                    reply = connection.getresponse()
                    if reply.status != UNAUTHORIZED:
                        break
                    reply.read()
                if reply.status != (206 if start else 200):
                    raise SourceError(
                        f"{address} doesn't give {name} of its copy ({reply.status} {reply.reason})"
                    )
                while chunk := reply.read(TARGET_CHUNK_BYTES):
                    yield chunk
        except (OSError, http.client.HTTPException) as error:
            raise NoAnswerError(str(error) or type(error).__name__) from error

    def _is_member(self, address: str) -> bool:
        """Whether the node there is of the same cluster as the first. Raises as ``call``."""
        status = call(address, "/status", who=self.who)
        self.id = self.id or status["cluster_id"]
        if status["cluster_id"] != self.id:
            return False
        self._known.update({one["id"]: address for one in status["members"] if one["is_this_node"]})
        return True
