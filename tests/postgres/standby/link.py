"""Ways to a target that can be cut: a slow link to moto's S3 server on loopback, or a path to a directory."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from unittest.mock import patch

from tests.harness.nodes import free_port
from tests.harness.ring import eventually

from ourodb.testing.ring import Ring

HOST = "127.0.0.1"
BUCKET = "s3://bucket"
ROUND_TRIP_S = 0.08
PIECE_BYTES = 1 << 18


class Link:
    """A TCP proxy. While it is cut it is silent, as a broken network is: it neither passes bytes nor closes.

    Connecting costs no round trip: S3 would keep a connection for later requests, which moto doesn't.
    """

    def __init__(self, server_port: int) -> None:
        self._server_port, self._port = server_port, free_port()
        self.target = f"{BUCKET}/soak"
        self.variables = {"AWS_ENDPOINT_URL": f"http://{HOST}:{self._port}"}
        self._stands, self._closed = asyncio.Event(), asyncio.Event()
        self._stands.set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def serve(self, ring: Ring) -> None:
        """Let the ring's nodes reach the bucket only through this link, from their next start."""
        for node in ring.nodes:
            node.extra_environment = self.variables

    def cut(self) -> None:
        self._loop.call_soon_threadsafe(self._stands.clear)

    def heal(self) -> None:
        self._loop.call_soon_threadsafe(self._stands.set)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._listen())

    async def _listen(self) -> None:
        server = await asyncio.start_server(self._connect, HOST, self._port)
        await self._closed.wait()
        server.close()

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # All connections' tasks are cancelled when the link closes, which is no error.
        with suppress(OSError, asyncio.CancelledError):
            far_reader, far_writer = await asyncio.open_connection(HOST, self._server_port)
            await asyncio.gather(self._pass(reader, far_writer), self._pass(far_reader, writer))
        writer.close()

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        under_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def take() -> None:
            with suppress(OSError):
                while piece := await reader.read(PIECE_BYTES):
                    under_way.put_nowait((self._loop.time() + ROUND_TRIP_S / 2, piece))
            under_way.put_nowait((self._loop.time() + ROUND_TRIP_S / 2, b""))

        taking = asyncio.create_task(take())
        try:
            while True:
                due_s, piece = await under_way.get()
                await asyncio.sleep(due_s - self._loop.time())
                await self._stands.wait()
                if not piece:
                    return
                writer.write(piece)
                await writer.drain()
        finally:
            taking.cancel()
            writer.close()


class Share:
    """A cheaper ``Link``: a symbolic link to a directory. While it is cut, it leads to an error."""

    def __init__(self, folder: Path, path: Path) -> None:
        self.target = f"file://{path}"
        self._folder, self._path = folder, path
        folder.mkdir(exist_ok=True)
        self.heal()

    def serve(self, ring: Ring) -> None:
        """The nodes need nothing but the target's name."""

    def cut(self) -> None:
        self._lead_to(self._path)

    def heal(self) -> None:
        self._lead_to(self._folder)

    def _lead_to(self, place: Path) -> None:
        new = self._path.with_suffix(".new")
        new.symlink_to(place)
        new.replace(self._path)


@contextmanager
def bucket() -> Iterator[int]:
    """Yield the port of an S3 server that has ``BUCKET``.

    Meanwhile this process and its children know only that server, and none of this machine's credentials.
    """
    port = free_port()
    variables = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("AWS_", "FSSPEC_")) and "proxy" not in name.lower()
    }
    variables |= {
        **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "made-up"),
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG"), os.devnull),
        "AWS_ENDPOINT_URL": f"http://{HOST}:{port}",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    command = [sys.executable, "-m", "moto.server", f"--host={HOST}", f"--port={port}"]
    with (
        patch.dict(os.environ, variables, clear=True),
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server,
    ):
        try:
            eventually(lambda: _has_made_bucket(port), "moto's S3 server answers", 120)
            _forget_clients()
            yield port
        finally:
            server.kill()
            _forget_clients()


def _has_made_bucket(port: int) -> bool:
    connection = HTTPConnection(HOST, port)
    try:
        connection.request("PUT", f"/{BUCKET.removeprefix('s3://')}")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def _forget_clients() -> None:
    """s3fs keeps its clients, each with the address that the environment had when it was made."""
    from s3fs import S3FileSystem

    S3FileSystem.clear_instance_cache()
