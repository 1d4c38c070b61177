"""Hides the machine's certificate authorities from nodes: aiohttp would read them all twice at each start."""

from __future__ import annotations

import os

VARIABLE = "SSL_CERT_FILE"
KEPT = "TESTS_SSL_CERT_FILE"
"""The machine's own value, which pytest's workers inherit."""


def hide_authorities():
    os.environ.setdefault(KEPT, os.environ.get(VARIABLE, ""))
    os.environ[VARIABLE] = os.devnull


def with_authorities():
    """The environment for a program that fetches packages."""
    environment = {**os.environ, VARIABLE: os.environ.get(KEPT, os.environ.get(VARIABLE, ""))}
    if not environment[VARIABLE]:
        del environment[VARIABLE]
    return environment
