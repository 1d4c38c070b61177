"""A wiki with pages of 20 kB. Its loads need only the short columns beside the text."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from benchmarks.postgres.applications.load import Load, Schema, checksum, script
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.web import TOPICS, Web


class Wiki:
    def __init__(self, scale: float) -> None:
        self._web = Web(scale)

    def loads(self) -> Iterator[Load]:
        schema = Schema("wiki", script(self._web.setup_pages()))
        yield Load("wide-scan", "top ten of 1,000 long rows", schema, self._most_liked, alone=40, target=4)
        yield Load(
            "wide-update",
            "increment a column of a long row",
            schema,
            self._web.like,
            alone=100,
            together=480,
            target=2.7,
            outcome=(checksum("pages"),),
        )

    def _most_liked(self, session: Session, serial: int, dice: Random) -> None:
        listing = "SELECT page, heading FROM pages WHERE topic = %s ORDER BY likes DESC, page LIMIT 10"
        session.ask(listing, dice.randrange(TOPICS))
