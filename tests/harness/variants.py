"""Marks the further seeds and sizes of a test, which are left to ``make soak``."""

from __future__ import annotations

import pytest


def sampled(values, *, usual):
    """Return parameters of which all but those in ``usual`` are left to ``make soak``."""
    values = list(values)
    assert usual
    assert all(one in values for one in usual)
    return [
        pytest.param(
            *(one if isinstance(one, tuple) else [one]), marks=() if one in usual else pytest.mark.soak
        )
        for one in values
    ]
