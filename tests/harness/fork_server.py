"""Imports OuroDB once, and forks a process for each order: ``python fork_server.py FOLDER OWNER``.

It prints a line once its two sockets are in the folder. Nodes and their watchdogs have their own, so that they don't
carry the commands' modules. Each order gets a keeper, which forks the process, reports its id and exit code, and kills
it if the process OWNER ends first.
"""

from __future__ import annotations

import atexit
import ctypes
import fcntl
import gc
import marshal
import os
import resource
import runpy
import select
import signal
import socket
import sys
import tempfile
import threading
import types
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path

MODULES = {
    "nodes": "ourodb.cli.serve ourodb.server.main aiohttp.web prometheus_client ourodb.storage.engine.rocks_setup"
    " ourodb.postgres.installation ourodb.postgres.supervisor ourodb.postgres.watchdog"
    " cryptography.x509 encodings.idna",
    "commands": "ourodb.cli.application ourodb.cli.up ourodb.cli.shell.run ourodb.cli.shell.shell ourodb.cli.follow_run"
    " ourodb.backup.load.loader ourodb.backup.runner.runner ourodb.backup.runner.upload_job"
    " ourodb.connectors.exporting.run ourodb.connectors.importing.run ourodb.connectors.importing.planner"
    # Typer imports this, and pydantic with it, when it reads the first option.
    " typer._adapters",
}
ROOM = " " * 32_768
"""Lengthens the server's command line and environment, which a fork overwrites with its own."""
ORDER_BYTES_MAX = 200_000
FILES_MAX = 32
LIBC = ctypes.CDLL(None, use_errno=True)


def main():
    if sys.argv[-1] != ROOM:
        os.execve(sys.executable, [*sys.orig_argv, ROOM], {**os.environ, "ROOM": ROOM})
    gc.disable()
    sys.dont_write_bytecode = False
    sys.path.append(str(Path(__file__).parents[2]))
    import_module("tests.harness.fork")
    sys.path.pop()
    folder, owner = sys.argv[1], _pidfd_open(int(sys.argv[2]))
    listeners = {kind: socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) for kind in MODULES}
    for kind, listener in listeners.items():
        listener.bind(f"{folder}/{kind}")
        listener.listen()
    print("listening", flush=True)
    _import("nodes")
    kind = "nodes" if os.fork() else "commands"
    listener = listeners.pop(kind)
    listeners.popitem()[1].close()
    signal.signal(signal.SIGCHLD, _reap)
    while owner not in select.select([listener, owner], [], [])[0]:
        with listener.accept()[0] as connection:
            _import(kind)
            if not os.fork():
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                listener.close()
                _keep(connection, owner)
                break
    os._exit(0)


def _pidfd_open(pid):
    return sys.modules["tests.harness.fork_client"].pidfd_open(pid)


def _import(kind):
    if kind == "commands":
        _build_commands()
    for name in MODULES[kind].split():
        import_module(name)
    import_module("ourodb.cql.schema.system").initial_schema()
    # A collection would copy all pages that a fork shares with the server.
    gc.freeze()


@cache
def _build_commands():
    """Typer would read the options of all commands again in each fork."""
    typer = import_module("typer.main")
    typer.get_command = cache(typer.get_command)
    typer.get_command(import_module("ourodb.cli.application").application)


def _reap(*_):
    """With ``SIG_IGN`` the kernel would forget the keepers' processor time, which ``costs`` counts."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _keep(connection, owner):
    message, descriptors, _, _ = socket.recv_fds(connection, ORDER_BYTES_MAX, FILES_MAX)
    if not message:
        return
    wanted, (parent, cwd, processes, mounts, network, *files) = marshal.loads(message), descriptors
    words = wanted["words"][1:]
    while words[0] in ("-P", "-X", "forked"):
        del words[0]
    signals = {owner: signal.SIGKILL}
    if words[:2] == ["-m", "ourodb.base.children"]:
        signals[parent] = int(words[3])
    elif wanted["is_bound"]:
        signals[parent] = signal.SIGKILL
    _enter(pid=processes, net=network, mnt=mounts)
    if not (pid := os.fork()):
        _take_on(wanted, cwd)
        sys.modules["tests.harness.fork"].install(sys.argv[1])
        connection.send(b"%d" % os.getpid())
        connection.close()
        _take_files(dict(zip(wanted["numbers"], files, strict=True)))
        _exit(_run(words, is_path_safe="-P" in wanted["words"][: -len(words)]))
    for descriptor in files:
        os.close(descriptor)
    child = _pidfd_open(pid)
    while child not in (ended := select.select([child, *signals], [], [])[0]):
        os.kill(pid, signals.pop(ended[0]))
    with suppress(ConnectionError):
        connection.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def _enter(**namespaces):
    for kind, wanted in namespaces.items():
        is_inside = os.path.samestat(os.fstat(wanted), Path("/proc/self/ns", kind).stat())
        if not is_inside and LIBC.setns(wanted, 0):
            raise OSError(ctypes.get_errno(), "setns")


def _take_on(wanted, cwd):
    """Take what a child inherits."""
    if wanted["group"] is None:
        os.setsid()
    else:
        os.setpgid(0, 0)
        # A process can't join a group of another session.
        with suppress(PermissionError):
            os.setpgid(0, wanted["group"])
    os.nice(wanted["nice"] - os.nice(0))
    os.chdir(cwd)
    os.umask(wanted["umask"])
    os.sched_setaffinity(0, wanted["cores"])
    for limit, values in wanted["limits"].items():
        resource.setrlimit(limit, values)
    os.environ.clear()
    os.environ.update(wanted["environment"])
    # These have read the server's variables.
    tempfile.tempdir = None
    if credentials := sys.modules.get("ourodb.client.credentials"):
        credentials.current.__init__()
    # proc_pid_stat(5): arg_start, arg_end, env_start and env_end. `ouro up` reads both of its nodes.
    bounds = [*map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[45:49])]
    variables = map("=".join, os.environ.items())
    for start, end, texts in ((*bounds[:2], wanted["words"]), (*bounds[2:], variables)):
        ctypes.memmove(start, os.fsencode("\0".join(texts)).ljust(end - start, b"\0"), end - start - 1)


def _take_files(files):
    above = max(files) + 1
    copies = {number: fcntl.fcntl(file, fcntl.F_DUPFD, above) for number, file in files.items()}
    os.closerange(0, above)
    for number, copy in copies.items():
        os.dup2(copy, number)
    os.closerange(above, resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    # A stream remembers whether its file can seek.
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, name)
        by_line = 1 if name == "stderr" or os.environ.get("PYTHONUNBUFFERED") else -1
        new = os.fdopen(number, old.mode, by_line, old.encoding, old.errors, "\n", closefd=False)
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)


def _run(words, *, is_path_safe):
    """Do what Python does with these words, and return the exit code."""
    gc.enable()
    if not is_path_safe:
        sys.path.insert(0, str(Path.cwd() if words[0] in ("-m", "-c") else Path(words[0]).resolve().parent))
    try:
        match words:
            case ["-m", "ourodb.base.children" as name, _, *arguments]:
                # runpy would warn that it is imported already.
                sys.argv = [sys.modules[name].__file__, str(os.getppid()), *arguments]
                sys.modules[name].main()
            case ["-m", module, *arguments]:
                sys.argv = ["-m", *arguments]
                runpy.run_module(module, run_name="__main__", alter_sys=True)
            case ["-c", program, *arguments]:
                sys.argv = ["-c", *arguments]
                sys.modules["__main__"] = types.ModuleType("__main__")
                exec(program, vars(sys.modules["__main__"]))
            case _:
                sys.argv = words
                runpy.run_path(words[0], run_name="__main__")
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    except BaseException:
        sys.excepthook(*sys.exc_info())
        return 1
    return 0


def _exit(code):
    """End as Python does, but leave the modules: to free them would copy their pages."""
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None and not stream.closed:
                stream.flush()
        except OSError:
            code = 120
    os._exit(code)


if __name__ == "__main__":
    main()
