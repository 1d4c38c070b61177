"""An entry point that released nodes start, and the names of ``client.local`` that released demos import."""

from ourodb.client.local import layout as layout
