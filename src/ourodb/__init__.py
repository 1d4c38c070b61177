"""OuroDB: a distributed database that speaks PostgreSQL and CQL. ``node/node.py`` composes a node."""

import sys
from importlib.util import find_spec

__version__ = "0.7.0"

NOT_COMPILED = (
    "OuroDB isn't compiled here. A compiled node needs less processor time for a request;"
    " docs/benchmarks.md says how much"
)
"""A node logs this at the first start of its data folder, and ``ouro up`` prints it for a new ring."""


def require_linux() -> None:
    """Exit with advice on any other system. setup.py and ``ouro`` call this first."""
    if sys.platform != "linux":
        sys.exit(
            "OuroDB needs Linux. On macOS or Windows, run it in a Linux container (Docker, Podman) or"
            " a virtual machine; on Windows also in WSL 2. See docs/start/installing.md."
        )


def is_compiled() -> bool:
    """Whether nodes of this installation run compiled code."""
    found = find_spec("ourodb.node.node")
    return found is not None and str(found.origin).endswith(".so")
