"""The sink that posts the feed's lines to a URL, one request at a time.

A status of 2xx confirms a request. A request that may succeed later is repeated, and any other status ends the
follower: no line is ever skipped. Messages name only the URL's host, because its path may hold a token. Servers repeat
paths and headers in their refusals, so those are shown without the longer words of either.

Source: RFC 9110, sections 15 (status codes) and 10.2.3 (Retry-After).
"""

from __future__ import annotations

import http.client
import re
import ssl
import time
from base64 import b64encode
from collections import deque
from collections.abc import Iterator, Sequence
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from ourodb import __version__
from ourodb.base import limits
from ourodb.connectors.following.position_file import PositionFile
from ourodb.connectors.following.sink import Away, Batch, FollowProblem, Table

_LATER: Final = (408, 425, 429)
"""Beside those from 500 on."""
_HEADER: Final = re.compile(r"\s*([\w!#$%&'*+.^`|~-]+)\s*:[ \t]*([ -~]*?)\s*", re.ASCII)
_OWN: Final = ("Content-Length", "Transfer-Encoding")
"""With other values the server would confirm a part of the lines."""
_TOKEN: Final = re.compile(r"[^\W_]{6,}")
_SHOWN_LENGTH: Final = 200
_ADVICE: Final = {
    401: "; give the token with --header 'Authorization: Bearer TOKEN'",
    403: "; give the token with --header 'Authorization: Bearer TOKEN'",
    413: "; it has to take a request of 1 MB, and one of the largest row",
}


class Posts:
    """Attributes: see ``Sink``."""

    idle_s = limits.FOLLOW_IDLE_SECONDS
    waiting = 0

    def __init__(self, url: str, headers: Sequence[str], position: Path | None) -> None:
        """
        Args:
            headers: each as ``Name: value``.
        """
        try:
            parts = urlsplit(url)
            host, port = (parts.hostname or "").encode("idna").decode(), parts.port
            if not host or parts.scheme not in ("http", "https"):
                raise ValueError
            wait_s = limits.FOLLOW_POST_SECONDS_MAX
            self._connection = (
                http.client.HTTPSConnection(
                    host, port or 443, timeout=wait_s, context=ssl.create_default_context()
                )
                if parts.scheme == "https"
                else http.client.HTTPConnection(host, port or 80, timeout=wait_s)
            )
        except ValueError, http.client.InvalidURL:
            raise FollowProblem("--to is no URL; write it as https://HOST:PORT/PATH") from None
        self._name = parts.netloc.rpartition("@")[2]
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._target = quote(target, safe="%/?:@!$&'()*+,;=[]", errors="surrogateescape")
        self._headers = {"Content-Type": "application/x-ndjson", "User-Agent": f"OuroDB/{__version__}"}
        if parts.username:
            login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            self._headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"
        for header in headers:
            found = _HEADER.fullmatch(header)
            if found is None:
                raise FollowProblem("--header takes 'Name: value' in ASCII, or @FILE with such lines")
            if found[1].title() in _OWN:
                raise FollowProblem(f"--header: the follower needs its own {found[1]}; leave it out")
            self._headers[found[1].title()] = found[2]
        given = [self._target, unquote(target), parts.password or "", self._headers.get("Authorization", "")]
        given += [header.partition(":")[2] for header in headers]
        self._tokens = sorted(_TOKEN.findall(" ".join(given)), key=len, reverse=True)
        self._positions = PositionFile(position)
        self.followed: list[str] = []
        self._bodies: deque[bytes] = deque()
        """What is left of a write that has failed."""

    def begin(self, tables: Sequence[Table]) -> dict[Table, str]:
        positions = self._positions.load(tables)
        self.followed = self._positions.followed
        try:
            self._connection.connect()
        except OSError as error:
            raise self._problem(error) from None
        return positions

    def write(self, batches: Sequence[Batch]) -> None:
        if not self._bodies:
            self._bodies.extend(_bodies(batches))
        while self._bodies:
            self._post(self._bodies[0])
            self._bodies.popleft()
        self._positions.note(batches)

    def finish(self) -> None:
        self._positions.save()

    def close(self) -> None:
        self._connection.close()
        self._positions.close()

    def _post(self, body: bytes) -> None:
        was_open = self._connection.sock is not None
        try:
            self._connection.request("POST", self._target, body, self._headers)
            response = self._connection.getresponse()
            text = response.read(limits.FOLLOW_READ_BYTES)
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            if not was_open or isinstance(error, TimeoutError):
                raise self._problem(error) from None
            # Servers close connections that have been idle.
            self._post(body)
            return
        if not response.isclosed():
            response.close()
            self._connection.close()
        status = response.status
        if 200 <= status < 300:
            return
        answer = f"{self._name} answers {status} {response.reason}".rstrip()
        if status >= 500 or status in _LATER:
            raise Away(answer, _pause_s(response.getheader("Retry-After", "")))
        # Where a redirection leads may hold a token, too.
        shown = "" if status < 400 else " ".join(text.decode(errors="replace").split())
        for token in self._tokens:
            shown = shown.replace(token, "...")
        shown = shown[:_SHOWN_LENGTH]
        advice = "; give --to the URL that it redirects to" if status < 400 else _ADVICE.get(status, "")
        raise FollowProblem(answer + (f" ({shown})" if shown and shown.isprintable() else "") + advice)

    def _problem(self, error: Exception) -> FollowProblem:
        if isinstance(error, ssl.SSLCertVerificationError):
            return FollowProblem(
                f"the certificate of {self._name} isn't trusted ({error.verify_message}); SSL_CERT_FILE names a file"
                " with your own authority"
            )
        reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
        return Away(f"{self._name} doesn't answer ({reason})")


def _bodies(batches: Sequence[Batch]) -> Iterator[bytes]:
    body = bytearray()
    for batch in batches:
        for line in batch.labelled():
            if body and len(body) + len(line) >= limits.FOLLOW_POST_BYTES:
                yield bytes(body)
                body.clear()
            body += line + b"\n"
    yield bytes(body)


def _pause_s(retry_after: str) -> float:
    """The header has seconds or a date."""
    try:
        is_number = retry_after.strip().isdecimal()
        asked_s = (
            float(retry_after) if is_number else parsedate_to_datetime(retry_after).timestamp() - time.time()
        )
    except ValueError, OverflowError:
        return 0.0
    return min(asked_s, limits.FOLLOW_RETRY_AFTER_SECONDS_MAX)
