"""What can go wrong in an export."""

from __future__ import annotations

from ourodb.errors import OuroError


class ExportProblem(OuroError):
    """The export can't go on; the text names the cause, and says what to do."""
