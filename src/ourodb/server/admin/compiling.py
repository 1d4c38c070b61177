"""What a node that isn't compiled tells ``ouro status``: how busy it is, and the command that compiles it.

The node words the command itself, because the operator's ``ouro`` may be another installation, or on another machine.
"""

from __future__ import annotations

from collections import deque
from functools import cached_property
from typing import Any

from ourodb.base import limits
from ourodb.base.installer import how_to_install


class CompilingAdvice:
    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque()

    def add_sample(self, now_s: float, used_s: float) -> None:
        """Note the CPU time that the event loop has used so far. Compiling speeds up no other thread."""
        self._samples.append((now_s, used_s))
        while now_s - self._samples[0][0] > limits.UNCOMPILED_SAMPLE_SECONDS[1]:
            self._samples.popleft()

    def report(self) -> dict[str, Any]:
        percent = self._cpu_percent()
        is_busy = percent is not None and percent >= limits.BUSY_PROCESSOR_PERCENT
        return {"cpu_percent": percent, "is_busy": is_busy, "how_to_compile": self._command}

    def _cpu_percent(self) -> int | None:
        if not self._samples:
            return None
        (first_s, used_before_s), (last_s, used_s) = self._samples[0], self._samples[-1]
        if last_s - first_s < limits.UNCOMPILED_SAMPLE_SECONDS[0]:
            return None
        return round(100 * (used_s - used_before_s) / (last_s - first_s))

    @cached_property
    def _command(self) -> str:
        return how_to_install(compiled=True, for_any_shell=True)
