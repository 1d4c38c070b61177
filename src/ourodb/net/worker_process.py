"""A running node of c15e8f42 starts ``server.net.worker_process`` by this name."""

import sys

from ourodb.cql.auth import passwords
from ourodb.server.net import worker_process


def main() -> None:
    # The node pickles functions by the name that their module has in its release.
    sys.modules["ourodb.auth.passwords"] = passwords
    worker_process.main()


if __name__ == "__main__":
    main()
