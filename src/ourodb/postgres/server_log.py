"""Copies PostgreSQL's log into the node's. It runs in the watchdog, so no amount of it takes time from the node's loop.

A message of many lines is one event. If the log's reader falls behind, messages are dropped and counted: the node's own
lines must find room, and the postmaster must not hang.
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
FOR_OPERATOR: Final = "WARNING:  the trainer of vector indexes"
"""No client gets the warnings of this background worker, so they become the node's."""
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
        self._dropped = 0
        self._target = target
        self._is_pipe = stat.S_ISFIFO(os.fstat(target.fileno()).st_mode)
        self._poll = select.poll()
        self._poll.register(target, select.POLLOUT)

    def copy(self, source: int) -> None:
        """Copy the pipe to the log until all writers have closed it."""
        for text in messages(source):
            grave = GRAVE.search(text[: limits.KIB].partition("\n")[0])
            if grave:
                self.failure = self.failure or grave[1] or grave[2]
            try:
                self._write(text, is_warning=bool(grave) or FOR_OPERATOR in text)
            except OSError:
                self._dropped += 1

    def _write(self, text: str, *, is_warning: bool) -> None:
        """Write to the log. Raises OSError if the log has no room, as on a full disk."""
        until_s = time.monotonic() + limits.POSTGRES_LOG_WAIT_SECONDS
        while not self._has_room():
            if self._dropped or time.monotonic() > until_s:
                raise BlockingIOError
            time.sleep(POLL_S)
        if self._dropped:
            log.warning("the log had no room for messages of PostgreSQL", dropped=self._dropped)
            self._dropped = 0
        (log.warning if is_warning else log.info)("postgres", line=text)

    def _has_room(self) -> bool:
        """Whether the log has room. A socket polls as writable only while mostly empty, but a pipe until it is full."""
        if not self._is_pipe:
            return bool(self._poll.poll(0))
        unread = int.from_bytes(fcntl.ioctl(self._target, termios.FIONREAD, bytes(4)), sys.byteorder)
        return unread <= limits.POSTGRES_LOG_LINE_BYTES_MAX
