"""The ``ouro`` command.

``application`` lists the commands; each subject has its own module. Most call a node's admin API (``client.admin``)
and print the response (``console``). ``serve`` runs a node, ``up`` manages rings on this machine, and ``shell`` is
the CQL shell.

``ouro serve`` imports no other command: it must answer its first query within a second, and a serving node shouldn't
hold the libraries of the load generator or of table rendering in memory.
"""

from __future__ import annotations

import gc
import sys

from ourodb import require_linux
from ourodb.cli.huge_pages import use_huge_pages


def main() -> None:
    """Entry point of ``ouro``."""
    require_linux()
    # Imported modules stay alive, so the garbage collector needn't scan them a hundred times.
    gc.set_threshold(500_000)
    arguments = sys.argv[1:]
    if arguments[:1] == ["serve"]:
        # Before the imports: most requests touch the classes and constants that these make.
        use_huge_pages()
        from ourodb.cli.serve import serve

        sys.exit(serve(arguments[1:]))
    try:
        from ourodb.cli.application import run

        code = run(arguments)
    except KeyboardInterrupt:
        # Ctrl-C came before the command had begun.
        code = 130
    # Else Python would scan them several times as it exits.
    gc.freeze()
    sys.exit(code)
