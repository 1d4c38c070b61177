"""The mix of ``ouro bench web`` as one load: of 100 statements, 93 read and 7 write."""

from __future__ import annotations

from random import Random

from benchmarks.postgres.applications.load import Load, Schema, script
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.web import Web


def shop(scale: float) -> Load:
    web = Web(scale)

    def operate(session: Session, serial: int, dice: Random) -> None:
        web.run(session, web.choose(dice), serial, dice)

    return Load("shop", "93 % reads", Schema("shop", script(web.setup())), operate, alone=0, together=6_000)
