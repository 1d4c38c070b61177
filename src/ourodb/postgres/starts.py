"""What a new server takes from the store before it makes its data folder: alone, or beside servers that run on.

The node chooses one of the two, and sends it to the watchdog in the ``Launch``.
"""

from __future__ import annotations

import msgspec

from ourodb.client.key_client import KeyClient
from ourodb.postgres import xids
from ourodb.postgres.server_numbers import take_server_number
from ourodb.replication.kv.messages.protocol import HEAD_KEY, MOMENT, NEW


class StartAlone(msgspec.Struct, frozen=True, tag=True):
    """No other server can change the catalogs while this one copies them, so each read may take a new moment."""

    def catalog_moment(self, store: KeyClient) -> int:
        return NEW

    def settings(self, store: KeyClient, seat: int, moment: int) -> dict[str, str]:
        return {}

    def first_xid(self, store: KeyClient, seat: int) -> int:
        return xids.take_block_alone(store, seat)


class StartAmongServers(msgspec.Struct, frozen=True, tag=True):
    """Other servers may change the catalogs. So this one copies all as of one moment, and then follows their log."""

    def catalog_moment(self, store: KeyClient) -> int:
        return store.ask(MOMENT).moment

    def settings(self, store: KeyClient, seat: int, moment: int) -> dict[str, str]:
        entry = int.from_bytes(store.get(HEAD_KEY, moment) or b"")
        return {
            "ourodb.all_serve": "on",
            "ourodb.server_number": str(take_server_number(store, seat)),
            "ourodb.catalog_moment": str(moment),
            "ourodb.catalog_entry": str(entry),
        }

    def first_xid(self, store: KeyClient, seat: int) -> int:
        return xids.take_block_among_servers(store, seat)


class StartOnStandby(StartAmongServers, frozen=True, tag=True):
    """The cluster is a standby, so the server stores nothing but its number. The fields are those of ``Standby``."""

    id: int
    after_us: int

    def settings(self, store: KeyClient, seat: int, moment: int) -> dict[str, str]:
        own = {"ourodb.standby": str(self.id), "ourodb.restored_moment": str(self.after_us)}
        return super().settings(store, seat, moment) | own

    def first_xid(self, store: KeyClient, seat: int) -> int:
        return xids.first_on_standby(store)


Start = StartAlone | StartAmongServers | StartOnStandby
