"""Run scripts behind a balancer that sends each connection to the next of three servers.

Each gets a superuser's URL as its argument, and must end with 0. Afterwards all servers must dump the same schemas.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from pathlib import Path

from tests.harness.balancer import balancer
from tests.postgres.suites.servers import own_nodes

LOGS = Path("reports", "suites", "balanced")


def main() -> None:
    parser = argparse.ArgumentParser("python -m tests.postgres.suites.balanced", description=__doc__)
    parser.add_argument("scripts", nargs="+", type=Path, help="in Python")
    given = parser.parse_args()
    LOGS.mkdir(parents=True, exist_ok=True)
    nodes = own_nodes(None, LOGS, is_tiny=False)
    with nodes as server, balancer(server.addresses()) as port:
        for script in given.scripts:
            began, url = time.monotonic(), f"postgresql://postgres@127.0.0.1:{port}/postgres"
            if code := subprocess.run([sys.executable, script, url], check=False).returncode:
                server.faults.append(f"{script.stem} has ended with {code}")
            print(f"  {script.stem} {time.monotonic() - began:.1f} s", flush=True)
    if server.faults:
        sys.exit("\n".join([*server.faults, f"verdict: failed; the logs are in {LOGS}"]))
    print("verdict: ok")


if __name__ == "__main__":
    main()
