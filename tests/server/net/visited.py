"""One end of a client's connection: ``python visited.py OWN PEER node|client``.

The node has a port like that of clients and of the admin API, and says ``connected`` and ``vanished`` as it happens;
the client connects and is silent.
"""

from __future__ import annotations

import socket
import sys
import time

from ourodb.base import limits
from ourodb.server.net.sockets import bind

PORT = 9042


def node(own: str) -> None:
    limits.CLIENT_UNACKNOWLEDGED_MS_MAX = 1_500
    limits.CLIENT_IDLE_PROBE_SECONDS = 1
    listening = bind(own, PORT, "--cql-port")
    listening.setblocking(True)
    client, _ = listening.accept()
    print("connected", flush=True)
    try:
        client.recv(1)
    except TimeoutError:
        print("vanished", flush=True)


def client(peer: str) -> None:
    while True:
        try:
            with socket.create_connection((peer, PORT)):
                time.sleep(600)
        except ConnectionRefusedError:
            time.sleep(0.05)


if __name__ == "__main__":
    own, peer, role = sys.argv[1:]
    node(own) if role == "node" else client(peer)
