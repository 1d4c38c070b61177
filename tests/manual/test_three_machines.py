"""The guide to three machines, typed as it stands, on three database machines and a load balancer.

If this fails, a reader who follows the guide doesn't get a cluster with TLS, logins, a balancer and backups.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.harness import conda
from tests.manual.expected import Does, expected_of
from tests.manual.machines import machines
from tests.manual.pages import THREE_MACHINES, commands
from tests.manual.reader import Reader, typed

from ourodb.postgres.library import find_library

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

ADDRESSES = {"db1": "10.0.0.1", "db2": "10.0.0.2", "db3": "10.0.0.3", "lb": "10.0.0.9"}


@pytest.mark.parametrize("cores", [1, pytest.param(2, marks=pytest.mark.soak)])
def test_three_machines(cores: int) -> None:
    """The guide has two nodes on each machine. With one, the same commands cost about half as much."""
    if not Path("/usr/sbin/haproxy").exists():
        pytest.skip("HAProxy isn't installed")
    find_library(conda.programs("postgresql"))
    with machines(ADDRESSES) as terminals:
        readers = {name: Reader(terminal) for name, terminal in terminals.items()}
        readers["lb"].step(f"echo {ADDRESSES['lb']} db.example.org >> /etc/hosts", "at the start")
        try:
            for command in typed(commands(THREE_MACHINES)):
                does = expected_of(command)
                assert isinstance(does, Does)
                for name in command.machines:
                    # The guide shows the configuration of db1, and says that these two values differ.
                    own = {
                        'listen = "10.0.0.1"': f'listen = "{ADDRESSES[name]}"',
                        "zone-1": f"zone-{name[-1]}",
                    }
                    readers[name].follow(
                        command, replace(does, values=own | {"cores = 2": f"cores = {cores}"})
                    )
        except AssertionError:
            for name, terminal in terminals.items():
                print(name, terminal.type("tail -n 40 ~/journal").output)
            raise
