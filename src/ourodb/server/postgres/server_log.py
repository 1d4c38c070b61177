"""Copies PostgreSQL's log into the node's. It runs in the warden, so no amount of it takes time from the node's loop.

A message of many lines is one event. If the log's reader is slow, the backends that write to the log wait, as in any
PostgreSQL, and the node's own lines still find room.
"""

from __future__ import annotations

import fcntl
import os
import re
import select
import stat
import sys
import termios
import time
from collections.abc import Iterator
from typing import Final, TextIO

import structlog

from ourodb.base import limits

log = structlog.get_logger()

GRAVE: Final = re.compile(
    r"(?:FATAL|PANIC):  (?!the database system is|terminating)(.*)|LOG:  (could not bind.*|.* by signal.*)"
)
"""A line of the log that may say why a server doesn't start, or has ended."""
BORDER: Final = re.compile(r"\n(?!\t)")
"""PostgreSQL indents the further lines of a message."""
POLL_S: Final = 0.005


def messages(source: int) -> Iterator[str]:
    """Read a pipe to its end. A long message comes in pieces."""
    rest, most = b"", limits.POSTGRES_LOG_LINE_BYTES_MAX
    while True:
        read = os.read(source, most - len(rest))
        data = rest + read
        end = data.rfind(b"\n") + 1 if read else len(data)
        if not end and len(data) == most:
            # The last character may lack some of its bytes.
            end = max(len(data.rstrip(bytes(range(0x80, 0xC0)))) - 1, most - 4)
        rest = data[end:]
        yield from filter(None, map(str.rstrip, BORDER.split(data[:end].decode(errors="replace"))))
        if not read:
            return


class ServerLog:
    """The log of one server.

    Attributes:
        failure: the first grave message.
    """

    def __init__(self, target: TextIO) -> None:
        """``target`` is the file to which this process logs."""
        self.failure = ""
        self._target = target
        self._is_pipe = stat.S_ISFIFO(os.fstat(target.fileno()).st_mode)
        self._poll = select.poll()
        self._poll.register(target, select.POLLOUT)

    def copy(self, source: int) -> None:
        """Return once all writers have closed the pipe."""
        for text in messages(source):
            grave = GRAVE.search(text[: limits.KIB].partition("\n")[0])
            if grave:
                self.failure = self.failure or grave[1] or grave[2]
            try:
                self._wait_for_room()
                (log.warning if grave else log.info)("postgres", line=text)
            except OSError:
                # A full disk costs the line, and must not stop the server.
                continue

    def _wait_for_room(self) -> None:
        """A socket counts as writable only while it is mostly empty, and a pipe until it is full."""
        while self._poll.poll()[0][1] == select.POLLOUT and self._is_pipe:
            unread = int.from_bytes(fcntl.ioctl(self._target, termios.FIONREAD, bytes(4)), sys.byteorder)
            if unread <= limits.POSTGRES_LOG_LINE_BYTES_MAX:
                return
            time.sleep(POLL_S)
