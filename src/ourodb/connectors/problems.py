"""What can go wrong in an import or an export."""

from __future__ import annotations

from ourodb.errors import OuroError


class ImportProblem(OuroError):
    """The import can't go on; the text names the cause, and says what to do."""


class SourceAway(ImportProblem):
    """The source can't be reached, or the connection is lost. The same call may succeed later."""


class Unfit(ImportProblem):
    """A value doesn't fit its column; its row is rejected, and the import goes on."""


class LogLost(ImportProblem):
    """The source's log lacks changes that the cluster needs. The import begins a new log, and compares all rows."""


class SchemaChanged(ImportProblem):
    """A followed table was altered, renamed or dropped. The text says what changed, and the replay adds the advice."""


class Differs(ImportProblem):
    """A move doesn't end, because the two databases differ. That is an outcome, and no failure."""


class Withheld(ImportProblem):
    """The source doesn't show something to this user. The text names the right that would show it."""


class ExportProblem(OuroError):
    """The export can't go on; the text names the cause, and says what to do."""
