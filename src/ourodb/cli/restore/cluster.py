"""Finds the nodes of the cluster that a restore goes into, and asks them."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from ourodb.backup.load.messages import Begin, Begun, Roles, State
from ourodb.backup.merge.delivery import POLL_SECONDS, Courier, RetryError
from ourodb.backup.plan.options import Asked, RestoreError
from ourodb.cli.admin import beside, meant
from ourodb.client.admin import AdminError, NoAnswerError, call, split
from ourodb.client.credentials import current
from ourodb.config import expanded


class Cluster:
    """The routes for restores from backups (``backup.load.messages``), at whichever node answers.

    Every method raises AdminError if a node refuses, or if none has answered for as long as the operator's patience.

    Attributes:
        who: the credentials for all its nodes.
        warnings: of named nodes that don't answer.
    """

    def __init__(self, asked: Asked) -> None:
        self.warnings: list[str] = []
        statuses = answering(addresses_of(asked.into), self.warnings)
        self._addresses = list(statuses)
        self._named = {
            member["id"]: address
            for address, status in statuses.items()
            for member in status["members"]
            if member["host_id"] == status["host_id"]
        }
        """The operator's addresses, by node: those that nodes tell may not be reachable from here."""
        self.who = current.beyond(split(self._addresses[0]))
        self._courier = Courier(self._addresses, who=self.who)
        self._patience_s = asked.patience_s

    def close(self) -> None:
        self._courier.close()

    def state(self) -> State:
        """How the restores stand. The nodes that it names are asked too, if the operator's stop answering."""
        state = msgspec.convert(self._send("/restore/state", {}), State)
        nodes = [replace(node, admin=self._named.get(node.node, node.admin)) for node in state.nodes]
        known = {"", *self._addresses}
        self._addresses += [node.admin for node in nodes if node.admin not in known]
        return replace(state, nodes=tuple(nodes))

    def begin(self, request: Begin) -> Begun:
        return msgspec.convert(self._send("/restore/begin", request), Begun)

    def cancel(self, restore: int, reason: str = "") -> None:
        self._send("/restore/cancel", {"restore": restore, "reason": reason})

    def have_seen(self, restore: int) -> None:
        """Say that the operator knows of its end, so that the same command is a new restore from now on."""
        self._send("/restore/seen", {"restore": restore})

    def bring_roles(self, roles: Roles) -> list[str]:
        """Create those that are missing, and return their names."""
        return list(self._send("/restore/access", roles)["created"])

    def _send(self, path: str, request: object) -> dict[str, Any]:
        body = msgspec.json.encode(request)
        until_s = time.monotonic() + self._patience_s
        while True:
            try:
                return self._courier.send(path, body)
            except RetryError as error:
                if time.monotonic() > until_s:
                    raise AdminError(str(error)) from error
            self._courier.close()
            self._courier = Courier(
                self._addresses, self._addresses.index(self._courier.address) + 1, self.who
            )
            time.sleep(POLL_SECONDS)


def addresses_of(into: Sequence[str]) -> list[str]:
    """Admin addresses; a folder stands for all its nodes.

    Raises:
        AdminError: as ``meant``, or an address isn't one.
        RestoreError: nothing says where to.
    """
    folders = [text for text in into if expanded(text).is_dir()]
    found = [text for text in into if text not in folders]
    for text in found:
        split(text)
    if found and not folders:
        beside(None)
        return list(dict.fromkeys(found))
    nodes = [node for text in folders for node in meant(text)] if folders else meant(None)
    if not nodes:
        raise RestoreError("say where to, with --data DIR or with --into HOST:PORT")
    current.turn_to(Path(current.folder), nodes)
    return list(dict.fromkeys([*found, *(node.admin for node in nodes)]))


def answering(addresses: Sequence[str], warnings: list[str]) -> dict[str, Mapping[str, Any]]:
    """Return the status reports of the nodes that respond, by their addresses; warn of the others.

    Raises:
        AdminError: no node responds.
        RestoreError: the nodes belong to different clusters.
    """
    found: dict[str, Mapping[str, Any]] = {}
    failures = []
    for address in addresses:
        try:
            found[address] = call(address, "/status")
        except NoAnswerError as error:
            failures.append(error)
    if not found:
        raise failures[0]
    warnings += map(str, failures)
    first, *others = found
    for address in others:
        if found[address]["cluster_id"] != found[first]["cluster_id"]:
            raise RestoreError(f"{first} and {address} are nodes of different clusters")
    return found
