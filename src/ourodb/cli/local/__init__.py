"""The entry point of local nodes (``offspring``), and the names of ``client.local`` that released demos import."""

from ourodb.client.local import layout as layout
