"""The CRC32 of the segments of protocol 5, and of the frames between nodes.

zlib-ng computes it with the processor's carry-less multiplication, several times as fast as zlib. It is installed where
it has wheels; elsewhere zlib gives the same numbers.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from typing import Final

crc32: Final[Callable[..., int]] = import_module("zlib_ng.zlib_ng" if find_spec("zlib_ng") else "zlib").crc32
