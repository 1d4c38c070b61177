"""A fork behaves like the child that it stands for. Else other tests would pass or fail for the harness's sake."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import pytest
from tests.harness import fork
from tests.harness.namespaces import Network, need_namespaces

pytestmark = pytest.mark.slow

TELLS = """
import os, sys
print("ourodb" in sys.modules, os.getpid())
print(input(), sys.argv, os.getcwd(), os.environ["WORD"], os.listdir("/proc/self/fd"), os.readlink("/proc/self/ns/net"))
sys.exit("no")
"""


def test_a_fork_inherits_and_ends_as_a_child_does(tmp_path):
    def run(python, **variables):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = [*network.inside(network.hosts[0]), *python, "-c", TELLS, "a b"]
        process = subprocess.Popen(
            command, cwd=tmp_path, env={**os.environ, "WORD": "w", **variables}, text=True, **pipes
        )
        output, errors = process.communicate("typed\n")
        is_forked, pid, *told = output.split()
        assert (int(pid), errors, process.returncode) == (process.pid, "no\n", 1)
        return is_forked, told

    need_namespaces()
    with Network(1) as network:
        _, told = run([sys.executable])
        assert run(fork.PYTHON) == ("True", told)
        assert run(fork.PYTHON, PYTHONPATH=str(tmp_path)) == ("False", told)


def test_a_fork_gets_signals():
    with subprocess.Popen([*fork.PYTHON, "-c", "input()"], stdin=subprocess.PIPE) as process:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.01)
        process.kill()
        assert process.wait() == process.poll() == -signal.SIGKILL


def test_a_fork_has_its_own_credentials():
    program = "from ourodb.client.credentials import current; print(current.user)"
    environment = {**os.environ, "OURO_USER": "ann"}
    assert subprocess.check_output([*fork.PYTHON, "-c", program], env=environment) == b"ann\n"
