"""The tests of this folder start nodes as other projects' tests do: each in a new interpreter."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ourodb.testing import process, ring


@pytest.fixture(autouse=True, scope="session")
def unforked_nodes() -> Iterator[None]:
    """Ends with the folder, as the plugin's ring does."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ring, "start_node", process.start_node)
        yield
