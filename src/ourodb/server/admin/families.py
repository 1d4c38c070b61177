"""The form in which a node collects a metric, before ``metrics`` formats it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

Labels = tuple[str, ...]


class Family(NamedTuple):
    """One metric: a "counter" or a "gauge", with its help text and its values by label."""

    kind: str
    name: str
    meaning: str
    labels: Labels
    values: Mapping[Labels, float]


def gauge(name: str, meaning: str, value: float) -> Family:
    return Family("gauge", name, meaning, (), {(): value})


def counter(name: str, meaning: str, value: float) -> Family:
    return Family("counter", name, meaning, (), {(): value})
