"""Restricts this process with seccomp and resource limits: it can only compute, use its open connection, and exit.

Source: Linux, ``seccomp(2)``, ``Documentation/userspace-api/seccomp_filter.rst``; tables of system calls of x86-64 and
of the generic ABI that arm64 has.
"""

from __future__ import annotations

import ctypes
import errno
import platform
import resource
import struct
import sys
from typing import Final

_ARCHITECTURES: Final = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}

_ALLOWED: Final = {
    "x86_64": {
        "read": 0, "write": 1, "close": 3, "poll": 7, "mmap": 9, "mprotect": 10, "munmap": 11, "brk": 12,
        "rt_sigaction": 13, "rt_sigprocmask": 14, "rt_sigreturn": 15, "sched_yield": 24, "mremap": 25, "madvise": 28,
        "nanosleep": 35, "setitimer": 38, "getpid": 39, "exit": 60, "gettimeofday": 96, "sigaltstack": 131,
        "gettid": 186, "time": 201, "futex": 202, "restart_syscall": 219, "clock_gettime": 228, "clock_nanosleep": 230,
        "exit_group": 231, "ppoll": 271, "getrandom": 318, "rseq": 334,
    },
    "aarch64": {
        "read": 63, "write": 64, "close": 57, "ppoll": 73, "mmap": 222, "mprotect": 226, "munmap": 215, "brk": 214,
        "rt_sigaction": 134, "rt_sigprocmask": 135, "rt_sigreturn": 139, "sched_yield": 124, "mremap": 216,
        "madvise": 233, "nanosleep": 101, "setitimer": 103, "getpid": 172, "exit": 93, "gettimeofday": 169,
        "sigaltstack": 132, "gettid": 178, "futex": 98, "restart_syscall": 128, "clock_gettime": 113,
        "clock_nanosleep": 115, "exit_group": 94, "getrandom": 278, "rseq": 293,
    },
}  # fmt: skip

_PR_SET_NO_NEW_PRIVS: Final = 38
_PR_SET_SECCOMP: Final = 22
_MODE_FILTER: Final = 2

_LOAD: Final = 0x20
"""BPF_LD | BPF_W | BPF_ABS"""
_JUMP_IF_EQUAL: Final = 0x15
"""BPF_JMP | BPF_JEQ | BPF_K"""
_RETURN: Final = 0x06
_ALLOW: Final = 0x7FFF0000
_KILL: Final = 0x80000000
_REFUSE: Final = 0x00050000 | errno.EPERM
_NUMBER_AT, _ARCHITECTURE_AT = 0, 4
"""In ``struct seccomp_data``."""

_INSTRUCTION = struct.Struct("=HBBI")


class CannotBeHeld(Exception):
    """This machine has no way to keep a process from files and the network."""


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_void_p))


def enter(memory_bytes: int) -> None:
    """Install the limits and the filter; this can't be undone.

    Raises:
        CannotBeHeld: the platform or the kernel doesn't support it.
    """
    machine = platform.machine()
    if sys.platform != "linux" or machine not in _ALLOWED:
        raise CannotBeHeld(
            f"user-defined functions need Linux on x86-64 or arm64; this is {sys.platform} on {machine}"
        )
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_AS, (memory_bytes, memory_bytes))
    filter_ = _filter(_ARCHITECTURES[machine], list(_ALLOWED[machine].values()))
    buffer = ctypes.create_string_buffer(filter_, len(filter_))
    program = _Program(len(filter_) // _INSTRUCTION.size, ctypes.addressof(buffer))
    libc = ctypes.CDLL(None, use_errno=True)
    for arguments in ((_PR_SET_NO_NEW_PRIVS, 1, 0), (_PR_SET_SECCOMP, _MODE_FILTER, ctypes.byref(program))):
        if libc.prctl(*arguments, 0, 0):
            raise CannotBeHeld(
                f"the kernel refuses to install the sandbox's seccomp filter (errno {ctypes.get_errno()})"
            )


def _filter(architecture: int, allowed: list[int]) -> bytes:
    """Build a BPF program that allows these system calls and fails all others with EPERM."""
    pack = _INSTRUCTION.pack
    parts = [
        pack(_LOAD, 0, 0, _ARCHITECTURE_AT),
        pack(_JUMP_IF_EQUAL, 1, 0, architecture),
        pack(_RETURN, 0, 0, _KILL),
        pack(_LOAD, 0, 0, _NUMBER_AT),
    ]
    for number in allowed:
        parts += [pack(_JUMP_IF_EQUAL, 0, 1, number), pack(_RETURN, 0, 0, _ALLOW)]
    parts.append(pack(_RETURN, 0, 0, _REFUSE))
    return b"".join(parts)
