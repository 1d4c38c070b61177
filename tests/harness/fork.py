"""Starts commands and nodes by forking a process that has their modules already.

Imports take most of the time of a short command or of a node's start, and tests start thousands. So ``install``
replaces ``subprocess.Popen``, in the tests' process and in each fork. It hands these to a server (``fork_server``):

- ``python -m ourodb.cli``, also after ``ip netns exec NAME``;
- OuroDB's own children (``child_command``) with an entry point in ``ENTRIES``;
- a module, script or ``-c`` after the words of ``PYTHON``;
- the ``ouro`` that a shell finds on ``search_path``.

A fork has its own process id, command line, environment, files, network and exit code. It differs from a real child in
that it descends from the server, it isn't in the tests' session or process group, and it skips the interpreter's last
cleaning.

A real interpreter runs everything else: the script ``ouro``, ``python -c``, uvloop's children except for PostgreSQL's
watchdog, and whatever has a terminal, a ``preexec_fn``, another user, or other values in the variables that Python
reads as it starts.
"""

from __future__ import annotations

import asyncio
import atexit
import inspect
import os
import select
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from weakref import WeakValueDictionary

from tests.harness import fork_client

PYTHON = (sys.executable, "-X", "forked")
"""Python itself ignores the option."""
ENTRIES = (
    "ourodb.cli:main",
    "ourodb.cli.bench.run:work",
    "ourodb.connectors.importing.workers:serve",
    "ourodb.server.net.worker_process:main",
    fork_client.WATCHDOG,
)
READ_AT_START = ("PYTHON", "LD_", "LC_", "LANG", "TZ", "MALLOC_", "SSL_CERT_")
ONLY_REAL = ("executable", "preexec_fn", "uid", "gid", "gids")
SERVER = (sys.executable, "-P", str(Path(__file__).with_name("fork_server.py")))

REAL = subprocess.Popen
_WAITID, _WAITPID = os.waitid, os.waitpid
_CREATE_SUBPROCESS_EXEC = asyncio.create_subprocess_exec
_FORKS = WeakValueDictionary()
_EXECUTE = inspect.signature(REAL._execute_child)


class Server:
    """A server of forks, which starts when it is first needed and ends with this process."""

    def __init__(self, folder=None):
        """Take the folder of one that runs already."""
        self._folder = folder
        self._environment = dict(os.environ)
        self._lock = threading.Lock()

    def fits(self, environment):
        names = {*environment, *self._environment} - {"PYTHONDONTWRITEBYTECODE"}
        return all(
            environment.get(name) == self._environment.get(name)
            for name in names
            if name.startswith(READ_AT_START)
        )

    def folder(self):
        """Where its sockets are."""
        with self._lock:
            if self._folder is None:
                # Tests change TMPDIR, and a socket's path has to be short.
                folder = tempfile.mkdtemp(prefix="forks-", dir="/tmp")
                atexit.register(shutil.rmtree, folder, ignore_errors=True)
                self._process = REAL(
                    [*SERVER, folder, str(os.getpid())],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    env=self._environment,
                    start_new_session=True,
                )
                with self._process.stdout as output:
                    assert output.readline(), "the server of forks didn't start"
                self._folder = folder
            return self._folder


class Popen(REAL):
    server: Server
    _keeper = None
    """The connection on which a fork's exit code arrives."""

    def _execute_child(self, *arguments):
        given = _EXECUTE.bind(self, *arguments).arguments
        environment = os.environ if given["env"] is None else given["env"]
        words = [*map(os.fsdecode, given["args"])] if isinstance(given["args"], list | tuple) else []
        network = None
        if words[:3] == ["ip", "netns", "exec"]:
            network, words = f"/var/run/netns/{words[3]}", words[4:]
        standard = enumerate(given[name] for name in ("p2cread", "c2pwrite", "errwrite"))
        files = {number: number if file == -1 else file for number, file in standard}
        if (
            not _may_be_forked(words)
            or not self.server.fits(environment)
            or any(given[name] is not None for name in ONLY_REAL)
            or given["umask"] != -1
            or any(map(os.isatty, files.values()))
        ):
            super()._execute_child(*arguments)
            return
        files |= {number: number for number in given["pass_fds"]}
        group = os.getpgrp() if given["process_group"] == -1 else given["process_group"]
        self._keeper = fork_client.order(
            self.server.folder(),
            words,
            environment,
            given["cwd"] or ".",
            files,
            group=None if given["start_new_session"] else group,
            network=network,
        )
        self.pid = fork_client.number_from(self._keeper)
        _FORKS[self.pid] = self
        ends = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        self._close_pipe_fds(*(given[name] for name in ends))

    def poll(self):
        if self._keeper is None:
            return super().poll()
        return self._code_within(0)

    def wait(self, timeout=None):
        if self._keeper is None:
            return super().wait(timeout)
        if self._code_within(timeout) is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def _code_within(self, seconds):
        """The code stays in the connection, for every thread that waits."""
        waiting = select.poll()
        waiting.register(self._keeper, select.POLLIN)
        if waiting.poll(None if seconds is None else max(0, seconds * 1000)):
            self.returncode = fork_client.number_from(self._keeper, socket.MSG_PEEK)
        return self.returncode

    def __del__(self):
        if self._keeper is not None:
            self._keeper.close()
        super().__del__()


def _may_be_forked(words):
    if words[:1] != [sys.executable]:
        return False
    match [word for word in words[1:] if word != "-P"]:
        case ["-X", "forked", *_] | ["-m", "ourodb.cli", *_]:
            return True
        case ["-m", "ourodb.base.children", _, _, entry, *_]:
            return entry in ENTRIES
    return False


def _waitid(kind, pid, options):
    """Without ``os.pidfd_open``, a thread of asyncio waits here. If it didn't, the event loop would in ``_waitpid``."""
    try:
        return _WAITID(kind, pid, options)
    except ChildProcessError:
        if kind == os.P_PID and pid in _FORKS and not options & os.WNOHANG:
            _FORKS[pid].wait()
        raise


def _waitpid(pid, options):
    """asyncio asks the kernel for a child's exit code, not its ``Popen``."""
    try:
        return _WAITPID(pid, options)
    except ChildProcessError:
        if options or pid not in _FORKS:
            raise
    code = _FORKS[pid].wait()
    return pid, code << 8 if code >= 0 else -code


async def _create_subprocess_exec(*words, **options):
    """uvloop doesn't use ``Popen``, and a watchdog's imports are a quarter of what a server's start costs."""
    if fork_client.WATCHDOG not in words:
        return await _CREATE_SUBPROCESS_EXEC(*words, **options)
    loop, process = asyncio.get_running_loop(), Popen(words, bufsize=0, **options)

    async def reader_of(pipe):
        reader = asyncio.StreamReader()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
        return reader

    transport, protocol = await loop.connect_write_pipe(asyncio.streams.FlowControlMixin, process.stdin)
    return SimpleNamespace(
        stdin=asyncio.StreamWriter(transport, protocol, None, loop),
        stdout=await reader_of(process.stdout),
        stderr=await reader_of(process.stderr),
        send_signal=process.send_signal,
    )


@cache
def search_path():
    """Return a PATH whose ``ouro`` is forked, in the namespaces of its caller. Only root can enter those."""
    real = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    if os.geteuid():
        return real
    folder = Popen.server.folder()
    ouro = Path(folder, "ouro")
    program = f'import sys; sys.argv[0] = "{ouro}"; from ourodb.cli import main; main()'
    words = [sys.executable, "-IS", fork_client.__file__, folder, sys.executable, "-P", "-c", program]
    ouro.write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
    ouro.chmod(0o700)
    return f"{folder}:{real}"


def install(folder=None):
    Popen.server = Server(folder)
    subprocess.Popen, os.waitid, os.waitpid = Popen, _waitid, _waitpid
    asyncio.create_subprocess_exec = _create_subprocess_exec
