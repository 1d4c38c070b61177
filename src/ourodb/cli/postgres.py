"""``ouro install-postgres``: fetches the PostgreSQL that ``--postgres`` needs."""

from typing import Annotated

import typer

from ourodb.cli.arguments import AsJson
from ourodb.cli.output import refuse, say_result
from ourodb.errors import ConfigurationProblem


def install_postgres(
    extensions: Annotated[
        list[str] | None,
        typer.Option(
            "--with",
            metavar="NAMES",
            help="Extensions from conda-forge, such as pgvector,postgis. Running nodes need no restart.",
        ),
    ] = None,
    as_json: AsJson = False,
) -> int:
    """Fetch conda-forge's PostgreSQL for --postgres, and build our extension for it."""
    from ourodb.cli.postgres_setup import build_extension
    from ourodb.server.postgres.programs import MAJOR, added_packages, fetch_programs

    names = " ".join(extensions or ()).replace(",", " ").lower().split()
    try:
        programs = fetch_programs(["pgvector" if name == "vector" else name for name in names])
        library = build_extension(programs)
    except ConfigurationProblem as problem:
        return refuse(f"ouro install-postgres: {problem}", 1)
    added = added_packages(programs.parent)
    say_result(
        {"programs": str(programs), "extension": str(library), "with": added},
        *([f"Extensions from conda-forge: {', '.join(added)}"] if added else []),
        f"PostgreSQL {MAJOR} is in {programs}, with psql and pg_dump. Start it:",
        "    ouro up --postgres",
        as_json=as_json,
    )
    return 0
