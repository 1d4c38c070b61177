"""Record the goldens anew from a running server, which is to be Apache Cassandra 5.

    python tests/goldens/record.py --host 127.0.0.1 --port 9042 [name ...]

Without names it records all scripts. ``--print`` writes to standard output instead, also for scripts that lie
elsewhere, so that two servers' answers to one script can be compared.

To add a golden, write its statements into a ``.cql`` file in this folder; ``script.py`` lists the directives. Record
it, and never edit the ``.out`` file.
``make long`` also runs the goldens compiled, and on three nodes.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))

import script  # noqa: E402

SETTLE_S = 0.3
"""Cassandra remembers rights for a while."""


def main() -> None:
    options = argparse.ArgumentParser(description="Record golden scripts from a server.")
    options.add_argument("--host", default="127.0.0.1")
    options.add_argument("--port", type=int, default=9042)
    options.add_argument("--print", action="store_true", dest="to_stdout")
    options.add_argument("--login", help="NAME:PASSWORD, where the server asks for them")
    options.add_argument("names", nargs="*", help="names of scripts, or paths")
    given = options.parse_args()
    paths = [path if (path := Path(name)).is_file() else HERE / f"{path.stem}.cql" for name in given.names]
    login = tuple(given.login.split(":", 1)) if given.login else None
    for path in paths or sorted(HERE.glob("*.cql")):
        text = script.rendered(script.run(path, given.host, given.port, login, SETTLE_S if login else 0))
        if given.to_stdout:
            sys.stdout.write(text)
        else:
            path.with_suffix(".out").write_text(text)
            print(path.stem, "troubled" if "driver error" in text or "no answer" in text else "recorded")


if __name__ == "__main__":
    main()
