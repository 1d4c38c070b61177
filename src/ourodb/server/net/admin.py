"""The admin port: a web page, metrics for Prometheus, state and snapshots as JSON, uploads and streams.

The port is bound when the node starts. The HTTP library is loaded only after the node has reported that it is ready, so
that no CQL client waits for it; earlier connections wait in the socket's backlog.

Requests from foreign web pages in a browser on this machine are refused (``browsers``), and ``gate`` checks
permissions. If TLS or a certificate is required, callers without get only ``/ready``, since health probes have neither.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import socket
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from ourodb.base import limits
from ourodb.errors import OuroError, Overloaded, RequestError
from ourodb.server.net import page
from ourodb.server.net.browsers import canonical, refusal
from ourodb.server.net.clients import bind
from ourodb.server.net.gate import READY, Admitted, Gate, Refusal
from ourodb.server.net.streams import Open, serve_stream
from ourodb.server.net.tls import Mixed, Tls

if TYPE_CHECKING:
    from aiohttp import web
    from aiohttp.typedefs import Handler

Reply = Mapping[str, Any]
Action = Callable[[Mapping[str, Any]], "Reply | Awaitable[Reply]"]
Upload = Callable[[bytes], Awaitable[Reply]]
Download = Callable[[Mapping[str, str]], Path]

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")

BODY_BYTES_MAX = 64 * 1024
BODY_SECONDS_MAX = 10.0
STATEMENTS = "slow"
"""The key of a reply that holds clients' statements. It is emptied for callers who may not read them."""
STOP_SECONDS_MAX = 1.0
"""How long a stopping node waits for running requests."""
ANYBODY = Admitted("", changes=False, sees_statements=True)
"""The caller of a server without a gate."""
WITHOUT_TLS = "this node speaks TLS: call it by https://, or with ouro --tls-ca FILE"
WITHOUT_CERTIFICATE = "this node asks for a certificate: ouro --tls-cert FILE"


class AdminServer:
    """Serves the functions that it is given over HTTP.

    Attributes:
        routes: (method, path) to a function from the JSON body to the JSON reply. ``OuroError`` becomes status 400 with
            its message.
        metrics: called at each scrape; returns a function that renders the text for Prometheus on another thread.
        uploads: path to a function from a POST's raw body to the JSON reply. ``OuroError`` as above, or status 503 if
            it is retryable. Their number, length and duration are bounded.
        downloads: path to a function from a GET's query to the file to send, whole or by ``Range``. Errors as above.
        streams: path to a function that opens a response without an end (``server.net.streams``).
        large: the paths of routes whose bodies may be as long as an upload. The audit doesn't record those.
        gate: identifies or refuses the caller, given the method, the path, the header Authorization and the caller's
            address; None: all are admitted.
        tls: None: plain HTTP.
        names: this node's host names, besides its addresses and ``localhost``.
    """

    def __init__(
        self,
        routes: Mapping[tuple[str, str], Action],
        metrics: Callable[[], Callable[[], bytes]],
        uploads: Mapping[str, Upload] | None = None,
        names: Iterable[str] = (),
    ) -> None:
        self.routes = dict(routes)
        self.metrics = metrics
        self.uploads = uploads or {}
        self.downloads: dict[str, Download] = {}
        self.streams: dict[str, Open] = {}
        self.large: set[str] = set()
        self.names = frozenset(map(canonical, names))
        self.gate: Gate | None = None
        self.tls: Tls | None = None
        self._mixed: Mixed | None = None
        self._uploading = 0
        self._bodies: dict[asyncio.Task[bytes], None] = {}
        self._ending = False
        self._socket: socket.socket | None = None
        self._runner: web.AppRunner | None = None
        self._loading: asyncio.Task[None] | None = None

    def take_port(self, address: str, port: int) -> int:
        """Bind and listen; returns the port (which matters when 0 was asked for).

        Raises:
            ConfigurationProblem: it can't be had.
        """
        self._socket = bind(address, port, "--admin-port")
        return int(self._socket.getsockname()[1])

    def start(self) -> None:
        """Begin to answer, in the background."""
        # DNS may be asked for the machine's full name, and take long or for ever.
        threading.Thread(target=self._learn_names, name="host name", daemon=True).start()
        self._loading = asyncio.get_running_loop().create_task(self._serve())
        # The loop logs what a callback raises; the task alone would keep its error until ``stop``.
        self._loading.add_done_callback(lambda task: task.cancelled() or task.result())

    async def stop(self) -> None:
        if self._loading is not None:
            await self._loading
        # Nothing is read from now on: a body that isn't there yet won't come.
        self._ending = True
        for body in self._bodies:
            body.cancel()
        if self._mixed is not None:
            self._mixed.close()
        if self._runner is not None:
            await self._runner.cleanup()
        if self._socket is not None:
            self._socket.close()

    def _learn_names(self) -> None:
        """Add the machine's own names, with and without its domain."""
        name = canonical(socket.gethostname())
        self.names |= {name, name.partition(".")[0]}
        self.names |= {canonical(socket.getfqdn())}

    async def _serve(self) -> None:
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(None, importlib.import_module, "aiohttp.web")
        from aiohttp import web

        @web.middleware
        async def keep_pages_out(request: web.Request, handler: Handler) -> web.StreamResponse:
            headers = request.headers
            reason = self._lack(request) or refusal(
                headers.getall("Host", ()), headers.get("Origin"), self.names
            )
            if reason is not None:
                refused = web.json_response({"error": reason}, status=403)
                refused.force_close()
                return refused
            if self.gate is None:
                return await handler(request)
            said, address = headers.get("Authorization", ""), request.remote or ""
            who = await self.gate(request.method, request.path, said, address)
            if isinstance(who, Refusal):
                asking = {"WWW-Authenticate": 'Basic realm="OuroDB"'} if who.status == 401 else {}
                return web.json_response({"error": who.reason}, status=who.status, headers=asking)
            request["who"] = who
            try:
                return await handler(request)
            except Exception as error:
                request["error"] = type(error).__name__
                raise
            finally:
                if who.changes:
                    what = f"{request.method} {request.path}"
                    await self.gate.note(who.name, address, what, request.get("asked"), request.get("error"))

        application = web.Application(client_max_size=BODY_BYTES_MAX, middlewares=[keep_pages_out])
        for (method, path), action in self.routes.items():
            application.router.add_route(method, path, partial(_handle, action, path in self.large))
        for path, download in self.downloads.items():
            application.router.add_get(path, partial(_send_file, download))
        for path, upload in self.uploads.items():
            application.router.add_post(path, partial(self._take_upload, upload))
        for path, open_ in self.streams.items():
            application.router.add_get(path, partial(self._stream, open_), allow_head=False)
        application.router.add_get("/metrics", self._scrape)
        for path in page.FILES:
            application.router.add_get(path, page.serve)
        self._runner = web.AppRunner(
            application,
            access_log=None,
            shutdown_timeout=STOP_SECONDS_MAX,
            max_line_size=limits.ADMIN_LINE_BYTES_MAX,
        )
        await self._runner.setup()
        assert self._socket is not None
        if self.tls is None:
            await web.SockSite(self._runner, self._socket).start()
        else:
            assert self._runner.server is not None
            server = self._runner.server
            self._mixed = Mixed(loop, server, server, self._socket, self.tls.operators)

    def _lack(self, request: web.Request) -> str | None:
        """Return the error if a request lacks required TLS or a required certificate; else None."""
        tls = self.tls
        if tls is None or request.path == READY:
            return None
        if self.gate is not None and self.gate.is_own_job(request.headers.get("Authorization", "")):
            return None
        if request.get_extra_info("ssl_object") is None:
            return WITHOUT_TLS if tls.is_required else None
        return WITHOUT_CERTIFICATE if tls.asks_clients and not request.get_extra_info("peercert") else None

    async def _take_upload(self, upload: Upload, request: web.Request) -> web.Response:
        from aiohttp import web

        length = request.content_length
        if length is None or length > limits.RESTORE_UPLOAD_BYTES_MAX:
            reason = f"the body must have a length, and at most {limits.RESTORE_UPLOAD_BYTES_MAX} bytes"
            return web.json_response({"error": reason}, status=413)
        if self._uploading == limits.RESTORE_UPLOADS_MAX:
            return web.json_response({"error": "too much is being restored at a time"}, status=503)
        self._uploading += 1
        try:
            return web.json_response(dict(await upload(await self._body(request, length))))
        except (TimeoutError, asyncio.IncompleteReadError):
            return web.json_response({"error": "the body didn't come"}, status=408)
        except OuroError as error:
            request["error"] = str(error)
            again = isinstance(error, RequestError) and error.retryable
            return web.json_response({"error": str(error)}, status=503 if again else 400)
        finally:
            self._uploading -= 1

    async def _body(self, request: web.Request, length: int) -> bytes:
        """The body of an upload.

        Raises:
            TimeoutError, asyncio.IncompleteReadError: it didn't come.
            Overloaded: this server is stopped meanwhile.
        """
        if self._ending:
            raise Overloaded("this node is stopping")
        if not length:
            return b""
        reading = asyncio.ensure_future(request.content.readexactly(length))
        self._bodies[reading] = None
        try:
            async with asyncio.timeout(limits.RESTORE_UPLOAD_SECONDS_MAX):
                return await reading
        except asyncio.CancelledError:
            if self._ending:
                raise Overloaded("this node is stopping") from None
            raise
        finally:
            del self._bodies[reading]

    async def _stream(self, open_: Open, request: web.Request) -> web.StreamResponse:
        """Serve a stream. The audit has its begin or its refusal, since it may give away a whole table."""
        who: Admitted = request.get("who", ANYBODY)

        async def note(error: str | None) -> None:
            if self.gate is not None:
                asked = {name: text for name, text in request.query.items() if name != "since"}
                await self.gate.note(who.name, request.remote or "", f"GET {request.path}", asked, error)

        return await serve_stream(open_, who, request, note)

    async def _scrape(self, request: web.Request) -> web.Response:
        from aiohttp import web

        text = await asyncio.get_running_loop().run_in_executor(None, self.metrics())
        return web.Response(body=text, headers={"Content-Type": "text/plain; version=0.0.4; charset=utf-8"})


async def answered(
    act: Callable[[*Arguments, Callable[[T | OuroError], None]], None], *arguments: *Arguments
) -> T:
    """Call ``act`` with the arguments and a callback, and return or raise the callback's first outcome."""
    future: asyncio.Future[T | OuroError] = asyncio.get_running_loop().create_future()
    act(*arguments, lambda outcome: None if future.done() else future.set_result(outcome))
    outcome = await future
    if isinstance(outcome, OuroError):
        raise outcome
    return outcome


async def _send_file(download: Download, request: web.Request) -> web.StreamResponse:
    from aiohttp import web

    request["asked"] = query = dict(request.query)
    try:
        return web.FileResponse(download(query))
    except OuroError as error:
        request["error"] = str(error)
        return web.json_response({"error": str(error)}, status=400)


async def _handle(action: Action, is_large: bool, request: web.Request) -> web.Response:
    from aiohttp import web

    try:
        async with asyncio.timeout(BODY_SECONDS_MAX):
            reader = request.clone(client_max_size=limits.RESTORE_UPLOAD_BYTES_MAX) if is_large else request
            read = await reader.read()
        body = json.loads(read) if read else {}
    except TimeoutError:
        return web.json_response({"error": "the body didn't come"}, status=408)
    except (ValueError, RecursionError) as error:
        return web.json_response({"error": f"the body isn't valid JSON: {error}"}, status=400)
    if not isinstance(body, dict):
        return web.json_response({"error": "the body must be a JSON object"}, status=400)
    request["asked"] = None if is_large else body
    try:
        reply = action(body)
        told = dict(await reply if isinstance(reply, Awaitable) else reply)
        if STATEMENTS in told and not request.get("who", ANYBODY).sees_statements:
            told[STATEMENTS] = []
        return web.json_response(told)
    except OuroError as error:
        request["error"] = str(error)
        return web.json_response({"error": str(error)}, status=400)
