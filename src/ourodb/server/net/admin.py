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
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, TypeVarTuple, cast

import msgspec

from ourodb.base import limits
from ourodb.errors import InvalidRequest, OuroError, Overloaded, RequestError
from ourodb.server.net.browsers import canonical, refusal
from ourodb.server.net.gate import READY, SUPERUSER, Admitted, Gate, Needs, Refusal
from ourodb.server.net.sockets import bind
from ourodb.server.net.streams import Open, serve_stream
from ourodb.server.net.tls import Mixed, Tls

if TYPE_CHECKING:
    from aiohttp import web
    from aiohttp.typedefs import Handler

Reply = Mapping[str, Any]

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")

BODY_BYTES_MAX = 64 * 1024
BODY_SECONDS_MAX = 10.0
LAX_PATHS = ("/backup/", "/overview", "/ranges")
"""Routes that begin so also take "60" or 60.0 for 60, and "true" for true. Scripts may rely on that."""
METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"
STATEMENTS = "slow"
"""The key of a reply that holds clients' statements. It is emptied for callers who may not read them."""
STOP_SECONDS_MAX = 1.0
"""How long a stopping node waits for running requests."""
ANYBODY = Admitted("", changes=False, sees_statements=True)
"""The caller of a server without a gate."""
WITHOUT_TLS = "this node speaks TLS: call it by https://, or with ouro --tls-ca FILE"
WITHOUT_CERTIFICATE = "this node asks for a certificate: ouro --tls-cert FILE"


class Kind(Enum):
    """How a route's request and response travel. A handler's ``OuroError`` becomes status 400 with its message."""

    JSON = auto()
    """The handler returns a mapping or a Struct, or an awaitable of one."""
    LARGE = auto()
    """As JSON, but the body may be as long as an upload, and the audit doesn't record it."""
    UPLOAD = auto()
    """As LARGE, but their number and duration are bounded, and a retryable error becomes status 503."""
    FILE = auto()
    """The query is the body. The handler returns the path of the file to send, whole or by ``Range``."""
    STREAM = auto()
    """The handler opens a response without an end (``server.net.streams``)."""
    METRICS = auto()
    """The handler returns a function that renders the text for Prometheus on another thread."""
    RAW = auto()
    """The handler is one of aiohttp's."""


class Route(NamedTuple):
    """A row of ``server.admin.routes``.

    Attributes:
        body: the type of the handler's argument, a Struct or an upload's bytes; None if it takes none.
        handler: None if the route is switched off.
    """

    methods: str
    path: str
    needs: Needs
    body: type | None
    handler: Callable[..., Any] | None
    kind: Kind = Kind.JSON


class AdminServer:
    """Serves routes over HTTP.

    Attributes:
        names: this node's host names, besides its addresses and ``localhost``.
        tls: None: plain HTTP.
        gate: identifies or refuses the caller; None: all are admitted.
    """

    def __init__(self, names: Iterable[str] = (), tls: Tls | None = None) -> None:
        self.names = frozenset(map(canonical, names))
        self.tls = tls
        self.gate: Gate | None = None
        self._routes: dict[tuple[str, str], Route] = {}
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

    def start(self, routes: Iterable[Route], gate: Gate | None = None) -> asyncio.Task[None]:
        """Begin to answer, in the background. The task ends once the port answers."""
        self.gate = gate
        self._routes = {(method, route.path): route for route in routes for method in route.methods.split()}
        # DNS may be asked for the machine's full name, and take long or for ever.
        threading.Thread(target=self._learn_names, name="host name", daemon=True).start()
        self._loading = asyncio.get_running_loop().create_task(self._serve())
        # The loop logs what a callback raises; the task alone would keep its error until ``stop``.
        self._loading.add_done_callback(lambda task: task.cancelled() or task.result())
        return self._loading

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
            what = f"{request.method} {request.path}"
            route = self._routes.get(("GET" if request.method == "HEAD" else request.method, request.path))
            who = await self.gate(what, SUPERUSER if route is None else route.needs, said, address)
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
                    await self.gate.note(who.name, address, what, request.get("asked"), request.get("error"))

        application = web.Application(client_max_size=BODY_BYTES_MAX, middlewares=[keep_pages_out])
        for (method, path), route in self._routes.items():
            if route.handler is not None:
                has_head = route.kind in (Kind.FILE, Kind.METRICS, Kind.RAW)
                for name in (method, "HEAD") if has_head else (method,):
                    application.router.add_route(name, path, partial(self._respond, route))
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

    async def _respond(self, route: Route, request: web.Request) -> web.StreamResponse:
        from aiohttp import web

        handler = route.handler
        assert handler is not None
        try:
            match route.kind:
                case Kind.JSON | Kind.LARGE:
                    return await _reply(route, request, await _json_body(route, request))
                case Kind.UPLOAD:
                    return await self._take_upload(route, request)
                case Kind.FILE:
                    request["asked"] = query = dict(request.query)
                    return web.FileResponse(handler(_typed(route, query)))
                case Kind.STREAM:
                    return await self._stream(handler, request)
                case Kind.METRICS:
                    text = await asyncio.to_thread(handler())
                    return web.Response(body=text, headers={"Content-Type": METRICS_TYPE})
                case Kind.RAW:
                    return cast(web.Response, await handler(request))
        except TimeoutError, asyncio.IncompleteReadError:
            return web.json_response({"error": "the body didn't come"}, status=408)
        except OuroError as error:
            request["error"] = str(error)
            again = route.kind is Kind.UPLOAD and isinstance(error, RequestError) and error.retryable
            return web.json_response({"error": str(error)}, status=503 if again else 400)

    async def _take_upload(self, route: Route, request: web.Request) -> web.Response:
        from aiohttp import web

        length = request.content_length
        if length is None or length > limits.RESTORE_UPLOAD_BYTES_MAX:
            reason = f"the body must have a length, and at most {limits.RESTORE_UPLOAD_BYTES_MAX} bytes"
            return web.json_response({"error": reason}, status=413)
        if self._uploading == limits.RESTORE_UPLOADS_MAX:
            return web.json_response({"error": "too much is being restored at a time"}, status=503)
        self._uploading += 1
        try:
            return await _reply(route, request, await self._body(request, length))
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


async def _json_body(route: Route, request: web.Request) -> Reply:
    is_large = route.kind is Kind.LARGE
    async with asyncio.timeout(BODY_SECONDS_MAX):
        reader = request.clone(client_max_size=limits.RESTORE_UPLOAD_BYTES_MAX) if is_large else request
        text = await reader.read()
    try:
        body = json.loads(text) if text else {}
    except (ValueError, RecursionError) as error:
        raise InvalidRequest(f"the body isn't valid JSON: {error}") from None
    if not isinstance(body, dict):
        raise InvalidRequest("the body must be a JSON object")
    request["asked"] = None if is_large else body
    return body


def _typed(route: Route, body: bytes | Reply) -> object:
    """Convert a body to the route's type. Raises InvalidRequest."""
    try:
        if isinstance(body, bytes):
            return body if route.body is bytes else msgspec.json.decode(body, type=route.body)
        is_lax = route.kind is Kind.FILE or route.path.startswith(LAX_PATHS)
        return msgspec.convert(body, route.body, strict=not is_lax, str_keys=True)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise InvalidRequest(f"the request can't be read: {error}") from None


async def _reply(route: Route, request: web.Request, body: bytes | Reply) -> web.Response:
    from aiohttp import web

    assert route.handler is not None
    reply = route.handler() if route.body is None else route.handler(_typed(route, body))
    reply = await reply if isinstance(reply, Awaitable) else reply
    fields = msgspec.to_builtins(reply) if isinstance(reply, msgspec.Struct) else dict(reply)
    if STATEMENTS in fields and not request.get("who", ANYBODY).sees_statements:
        fields[STATEMENTS] = []
    return web.json_response(fields)
