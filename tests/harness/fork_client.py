"""Orders a process from ``fork_server``.

For a shell, ``python fork_client.py FOLDER PYTHON ARGUMENTS...`` stands in for that process: it passes
signals on, and ends with its exit code. So this module imports little.
"""

import ctypes
import marshal
import os
import resource
import signal
import socket
import sys

OWN = "/proc/thread-self/ns"
LIMITS = (resource.RLIMIT_NOFILE, resource.RLIMIT_FSIZE)
SYS_PIDFD_SEND_SIGNAL = 424
SYS_PIDFD_OPEN = 434
WATCHDOG = "ourodb.postgres.watchdog:main"


def pidfd_open(pid):
    """The Pythons of conda-forge lack ``os.pidfd_open``."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open")
    return descriptor


def pidfd_send_signal(descriptor, number):
    """They lack this function of ``signal``, too."""
    if ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_SEND_SIGNAL, descriptor, number, None, 0):
        raise OSError(ctypes.get_errno(), "pidfd_send_signal")


def order(folder, words, environment, cwd, files, *, group=0, network=None, is_bound=False):
    """Return a connection on which the process's id arrives, and then its exit code.

    Args:
        files: descriptors of this process, by their numbers in the new one.
        group: its process group; 0 for a new one, None for a new session.
        network: the file of a namespace, in place of this thread's.
        is_bound: it is killed when this process ends.
    """
    with open("/proc/self/status") as status:  # noqa: PTH123
        umask = int(status.read().partition("Umask:")[2].split()[0], 8)
    wanted = {
        "words": words,
        "environment": {name: os.fspath(value) for name, value in environment.items()},
        "numbers": list(files),
        "limits": {limit: resource.getrlimit(limit) for limit in LIMITS},
        "cores": os.sched_getaffinity(0),
        "umask": umask,
        "is_bound": is_bound,
        "group": group,
        "nice": os.nice(0),
    }
    keeper = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    keeper.connect(f"{folder}/{'nodes' if 'serve' in words or WATCHDOG in words else 'commands'}")
    places = (cwd, f"{OWN}/pid", f"{OWN}/mnt", network or f"{OWN}/net")
    opened = [pidfd_open(os.getpid()), *(os.open(place, os.O_RDONLY) for place in places)]
    try:
        socket.send_fds(keeper, [marshal.dumps(wanted)], [*opened, *files.values()])
    finally:
        for descriptor in opened:
            os.close(descriptor)
    return keeper


def number_from(keeper, flags=0):
    return int(keeper.recv(16, flags))


def main():
    folder, *words = sys.argv[1:]
    if os.isatty(0):
        os.execv(words[0], words)
    keeper = order(folder, words, os.environ, ".", {0: 0, 1: 1, 2: 2}, is_bound=True)
    pid = number_from(keeper)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: os.killpg(pid, number))
    code = number_from(keeper)
    os._exit(code if code >= 0 else 128 - code)


if __name__ == "__main__":
    main()
