"""Opens the source that an address names. It loads only that source's libraries."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Final

from ourodb.connectors.addresses import Kind, parse
from ourodb.connectors.importing.source import Source
from ourodb.connectors.problems import ImportProblem

_MODULES: Final[dict[Kind, str]] = {
    "postgresql": "databases.postgresql",
    "mysql": "databases.mysql",
    "sqlite": "databases.sqlite",
    "cassandra": "databases.cassandra",
    "files": "files.source",
}
"""Each has a function ``open_source(address, options)``."""


def open_source(address: str, password: str = "", options: Mapping[str, str] | None = None) -> Source:
    """Args:
    password: counts if the address has none.
    options: as ``Plan.options``.
    """
    parsed = parse(address, password)
    with needing_libraries():
        module = import_module(f"ourodb.connectors.importing.{_MODULES[parsed.kind]}")
        source: Source = module.open_source(parsed, options or {})
    return source


@contextmanager
def needing_libraries() -> Iterator[None]:
    """Turn a missing library into advice."""
    try:
        yield
    except ModuleNotFoundError as error:
        if (error.name or "ourodb").startswith("ourodb"):
            raise
        raise ImportProblem(
            f"the package {error.name} is missing; install what imports need: pip install '.[import]' in OuroDB's"
            " folder"
        ) from None
