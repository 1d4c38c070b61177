"""``ouro snapshot-check FOLDER``: reads all blocks of a new snapshot's store, in a job beside its node."""

from pathlib import Path

from ourodb.cli.output import say_json
from ourodb.errors import StoreError


def snapshot_check(folder: Path) -> int:
    """Look for damage in a snapshot's store; the node runs this."""
    from ourodb.backup.stores import ReadOnlyStore, files_in
    from ourodb.storage.engine.families import NAMES

    try:
        with ReadOnlyStore(files_in(folder), "the node's store", scratch=folder.parent) as store:
            for family in range(len(NAMES)):
                store.read_through(family)
    except (StoreError, OSError) as error:
        say_json({"error": str(error)})
        return 1
    return 0
