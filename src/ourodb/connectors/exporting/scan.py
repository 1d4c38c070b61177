"""Reads several statements side by side, each in a thread with a connection of its own.

A reader whose node fails asks the next node for the same page, so no row is lost or comes twice.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from queue import Full, Queue
from threading import Event, Thread
from typing import Final

from ourodb.base import limits
from ourodb.cli.bench.options import BenchError
from ourodb.connectors.cluster import Access, Cluster, Host, Link, Page
from ourodb.connectors.exporting.problems import ExportProblem
from ourodb.cql.wire import codes
from ourodb.cql.wire.cells import transposed
from ourodb.errors import RequestError

_POLL_S: Final = 0.1


class Nodes(Cluster):
    """Attributes:
    moment_ms: as of which its statements read; 0 for the present.
    """

    def __init__(self, access: Access, tell: Callable[[str], None], moment_ms: int = 0) -> None:
        super().__init__(access, tell)
        self.moment_ms = moment_ms

    def open_link(self, host: Host) -> Link:
        """A node can serve the moment only once its own clock has passed it."""
        link = Link(self.access, host, "OuroDB export", {codes.IN_COLUMNS: ""})
        try:
            while self.moment_ms and (behind_ms := self.moment_ms + 1 - _clock_ms(link)) > 0:
                if behind_ms > 1000 * limits.EXPORT_PATIENCE_SECONDS:
                    raise BenchError(
                        f"the clock of {host[0]} is {behind_ms // 1000:,} s behind another node's"
                    )
                time.sleep(behind_ms / 1000)
        except BaseException:
            link.close()
            raise
        return link

    def wait(self, since_s: float, cause: str) -> None:
        if time.monotonic() - since_s > limits.EXPORT_PATIENCE_SECONDS:
            raise ExportProblem(
                f"the cluster has served no request for {limits.EXPORT_PATIENCE_SECONDS} s: {cause}."
                " Export again once it is well"
            )
        self.tell(f"waiting for the cluster: {cause}")

    def choose_moment(self) -> int:
        """Take the latest of the nodes' clocks, since any of them may have stamped an acknowledged write."""

        def ask(host: Host) -> int:
            with suppress(BenchError, RequestError), closing(self.open_link(host)) as link:
                return _clock_ms(link)
            return 0

        with ThreadPoolExecutor() as pool:
            self.moment_ms = max(*pool.map(ask, self.hosts), self.attempt(_clock_ms, "to tell the time"))
        self.close()
        return self.moment_ms


def _clock_ms(link: Link) -> int:
    return int.from_bytes(link.query("SELECT toTimestamp(now()) FROM system.local")[0][0] or b"")


def scan(nodes: Nodes, statements: Sequence[str], *, skips_metadata: bool) -> Generator[Page, None, None]:
    """Give the pages of all statements as they arrive, in columns and with nothing else in their bodies."""
    arrived: Queue[Page | Exception | None] = Queue(limits.EXPORT_READERS)
    ended = Event()

    def deliver(item: Page | Exception | None) -> None:
        while not ended.is_set():
            with suppress(Full):
                arrived.put(item, timeout=_POLL_S)
                return

    def read(number: int) -> None:
        first = number % len(nodes.hosts)
        access = replace(nodes.access, hosts=(*nodes.hosts[first:], *nodes.hosts[:first]))
        try:
            with closing(Nodes(access, nodes.tell, nodes.moment_ms)) as own:
                for page in own.pages(statements[number], skips_metadata=skips_metadata):
                    body = page.body[page.start :]
                    body = body if page.is_in_columns else transposed(body, page.rows, page.width)
                    deliver(page._replace(body=body, start=0, is_in_columns=True))
                    if ended.is_set():
                        return
            deliver(None)
        except Exception as error:
            deliver(error)

    try:
        for number in range(len(statements)):
            # Ctrl-C doesn't wait for a silent node.
            Thread(target=read, args=(number,), daemon=True).start()
        for _ in statements:
            while (item := arrived.get()) is not None:
                if isinstance(item, Exception):
                    raise item
                yield item
    finally:
        ended.set()
