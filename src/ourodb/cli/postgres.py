"""``ouro install-postgres``: fetches the PostgreSQL that ``--postgres`` needs."""

import shlex
import sys
from contextlib import suppress
from typing import Annotated

import typer

from ourodb.cli.arguments import AsJson
from ourodb.cli.output import refuse, say, say_result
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
    postgres_bin: Annotated[
        str,
        typer.Option(
            metavar="DIR",
            help="Fetch nothing, and build the extension for the PostgreSQL whose programs are in this directory.",
            show_default=False,
        ),
    ] = "",
    as_json: AsJson = False,
) -> int:
    """Fetch conda-forge's PostgreSQL for --postgres, and build our extension for it."""
    from ourodb.cli.postgres_setup import build_extension
    from ourodb.postgres.programs import (
        INSTALLED,
        MAJOR,
        added_packages,
        fetch_programs,
        find_programs,
        version_warning,
    )

    names = " ".join(extensions or ()).replace(",", " ").lower().split()
    if postgres_bin and names:
        return refuse(
            "ouro install-postgres: --with adds to the fetched PostgreSQL, so it goes without --postgres-bin"
        )
    with suppress(ConfigurationProblem):
        if not postgres_bin and not ((own := find_programs()).parent / INSTALLED).exists():
            say(
                f"Nodes prefer the fetched PostgreSQL. To keep yours and its extensions: --postgres-bin {own}",
                sys.stderr,
            )
    try:
        packages = ["pgvector" if name == "vector" else name for name in names]
        programs = find_programs(postgres_bin) if postgres_bin else fetch_programs(packages)
        library = build_extension(programs)
    except ConfigurationProblem as problem:
        return refuse(f"ouro install-postgres: {problem}", 1)
    if warning := version_warning(programs):
        say(warning, sys.stderr)
    added = added_packages(programs.parent)
    say_result(
        {"programs": str(programs), "extension": str(library), "with": added},
        *([f"Extensions from conda-forge: {', '.join(added)}"] if added else []),
        f"PostgreSQL {MAJOR} is in {programs}, with psql and pg_dump. Start it:",
        f"    ouro up --postgres{f' -- --postgres-bin {shlex.quote(str(programs))}' if postgres_bin else ''}",
        as_json=as_json,
    )
    return 0
