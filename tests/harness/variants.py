"""Marks the costly variants of a test, which ``make test`` leaves to ``make test-all``, and both to ``make soak``."""

from __future__ import annotations

import pytest


def variants(values, *, usual):
    """Return parameters of which all but those in ``usual`` are ``thorough``."""
    return _marked(values, usual, pytest.mark.thorough)


def sampled(values, *, gate):
    """Return parameters of which all but those in ``gate`` are left to ``make soak``."""
    return _marked(list(values), gate, pytest.mark.soak)


def _marked(values, spared, mark):
    assert spared
    assert all(one in values for one in spared)
    return [
        pytest.param(*(one if isinstance(one, tuple) else [one]), marks=() if one in spared else mark)
        for one in values
    ]
