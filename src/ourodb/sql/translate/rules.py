"""The registry of translation rules: one for each class of expression."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from sqlglot import exp

Rule = Callable[[Any], exp.Expr]
RULES: Final[dict[type[exp.Expr], Rule]] = {}


def rule(*classes: type[exp.Expr]) -> Callable[[Rule], Rule]:
    """Register a function that translates expressions of these classes; their operands are translated first."""

    def noted(function: Rule) -> Rule:
        for each in classes:
            RULES[each] = function
        return function

    return noted
