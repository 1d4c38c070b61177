"""``ouro init``: lets a node that has no ``--join`` found a cluster, once.

A service restarts with the same options, also when its disk is lost or not mounted. A node that then founded a cluster
would serve an empty database at the address of the real one. So the permission is a file on that disk, and is lost with
it. A node without ``--listen`` is somebody's trial on one machine, and needs none.
"""

from typing import Annotated, Final

import typer

from ourodb.base.private_folder import make_private
from ourodb.base.secret import replace_file
from ourodb.cli.output import refuse, say
from ourodb.client.local import layout
from ourodb.config import DEFAULT_DATA, expanded
from ourodb.errors import StoreError

NOTE: Final = b"ouro init has let the node of this directory found a cluster.\n"


def init(
    data: Annotated[
        str,
        typer.Option(metavar="DIR", envvar="OURO_DATA", help="Data directory of the cluster's first node."),
    ] = DEFAULT_DATA,
) -> int:
    """Prepare the data directory of a new cluster's first node, for `ouro serve --listen`."""
    folder = expanded(data)
    if not layout.is_new(folder):
        return refuse(f"ouro init: {folder} isn't empty; a new cluster needs an empty data directory", 1)
    try:
        make_private(folder)
        replace_file(folder / layout.FOUNDER, NOTE)
    except StoreError as error:
        return refuse(f"ouro init: {error}", 1)
    except OSError as error:
        return refuse(f"ouro init: can't write to {folder}: {error.strerror}", 1)
    say(f"The node in {folder} will found a new cluster at its first start.")
    return 0
