"""What a new server takes from the store before it makes its data folder.

Other servers may change the catalogs meanwhile. So it copies all as of one moment, and then follows their log.
"""

from __future__ import annotations

import msgspec

from ourodb.client.key_client import KeyClient
from ourodb.postgres import xids
from ourodb.postgres.server_numbers import take_server_number
from ourodb.replication.kv.messages.protocol import HEAD_KEY


class Start(msgspec.Struct, frozen=True):
    """How a server starts. The node sends it to the watchdog in the ``Launch``.

    Attributes:
        standby, restored_us: in a standby cluster, the ``id`` and ``after_us`` of its ``Standby``; else 0. Such a
            server stores nothing but its number.
    """

    standby: int = 0
    restored_us: int = 0

    def settings(self, store: KeyClient, seat: int, moment: int) -> dict[str, str]:
        """Take a server number, and return the settings of a server that has copied the catalogs as of ``moment``."""
        entry = int.from_bytes(store.get(HEAD_KEY, moment) or b"")
        own = {
            "ourodb.server_number": str(take_server_number(store, seat)),
            "ourodb.catalog_moment": str(moment),
            "ourodb.catalog_entry": str(entry),
        }
        if self.standby:
            own |= {"ourodb.standby": str(self.standby), "ourodb.restored_moment": str(self.restored_us)}
        return own

    def first_xid(self, store: KeyClient, seat: int) -> int:
        return xids.first_on_standby(store) if self.standby else xids.take_block(store, seat)
