"""Shares the costly variants of a test between ``make test`` and ``make thorough``."""

from __future__ import annotations

import pytest


def variants(values, *, usual):
    """Return parameters of which ``make test`` runs those in ``usual``, and ``make thorough`` the others."""
    assert usual
    assert all(one in values for one in usual)
    return [
        pytest.param(
            *(one if isinstance(one, tuple) else [one]), marks=() if one in usual else pytest.mark.thorough
        )
        for one in values
    ]
