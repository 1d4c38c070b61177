"""``ouro install-postgres``: fetches the PostgreSQL that ``--postgres`` needs."""

import sys

from ourodb.cli.arguments import AsJson
from ourodb.cli.output import refuse, say, say_result
from ourodb.errors import ConfigurationProblem


def install_postgres(as_json: AsJson = False) -> int:
    """Fetch conda-forge's PostgreSQL for --postgres, and build our extension for it."""
    from ourodb.server.postgres.library import find_library
    from ourodb.server.postgres.programs import MAJOR, fetch_programs

    try:
        programs = fetch_programs()
        if sys.stderr.isatty():
            say("Preparing the extension", sys.stderr)
        library = find_library(programs)
    except ConfigurationProblem as problem:
        return refuse(f"ouro install-postgres: {problem}", 1)
    say_result(
        {"programs": str(programs), "extension": str(library)},
        f"PostgreSQL {MAJOR} is in {programs}, with psql and pg_dump. Start it:",
        "    ouro up --postgres",
        as_json=as_json,
    )
    return 0
