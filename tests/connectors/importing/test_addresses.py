"""Were these to fail, an address would reach another database than it names, or its password would get into a plan."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from ourodb.connectors.addresses import Address, parse
from ourodb.connectors.problems import ImportProblem


def postgresql(password: str = "", **parts: object) -> Address:
    return replace(Address("postgresql", "ann", password, "db", 0, "shop"), **parts)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        (" Postgres://ann@db/shop/ ", postgresql()),
        ("postgresql+psycopg2://ann:se%40cr%2Fet@db:5433/shop", postgresql("se@cr/et", port=5433)),
        ("postgresql://ann:se@c/r#e?t:@db/shop", postgresql("se@c/r#e?t:")),
        ("postgresql://ann:12?a=b@db/shop?x=y", postgresql("12?a=b", parameters={"x": "y"})),
        ("postgresql://ann@db/shop?PWD=secret", postgresql("secret")),
        ("postgresql://ann:100%secret@db/shop", postgresql("100%secret")),
        ("jdbc:postgresql://db/shop?user=ann&password=secret", postgresql("secret")),
        (
            "postgresql://ann%40corp@[::1]:5/my%20shop",
            postgresql(user="ann@corp", host="::1", port=5, database="my shop"),
        ),
        (
            "postgresql://ann@db/shop?sslmode=require&x=a@b",
            postgresql(parameters={"sslmode": "require", "x": "a@b"}),
        ),
        ("postgresql://ann@%2Frun%2Fpg:5/shop", postgresql(host="/run/pg", port=5)),
        ("postgresql://ann@/shop?host=/run/pg", postgresql(host="/run/pg")),
        ("postgresql:///shop", postgresql(user="", host="")),
        (
            "mariadb://ann@localhost/shop?unix_socket=/run/my.sock",
            postgresql(kind="mysql", host="/run/my.sock"),
        ),
        ("cassandra://ann@a:9043,b/shop", postgresql(kind="cassandra", host="a,b", port=9043)),
    ],
)
def test_addresses_as_people_write_them(text: str, address: Address) -> None:
    assert parse(text) == address
    assert parse(address.text) == replace(address, password="")
    assert not address.password or address.password not in repr(address)


def test_the_addresses_password_wins() -> None:
    assert parse("mysql://ann:own@db/shop", "other").password == "own"
    assert parse("mysql://ann@db/shop", "other").password == "other"


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://ann:secret/shop",
        "oracle://ann:secret@db/shop",
        "mysql:ann:secret@db",
        "mysql://a:secret@db:99999/s",
        "ann:secret@db/shop",
        "host=db password=secret",
        "",
    ],
)
def test_a_refusal_shows_no_password(text: str) -> None:
    with pytest.raises(ImportProblem) as refusal:
        parse(text)
    assert "secret" not in str(refusal.value)


def test_every_spelling_of_a_sqlite_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "my shop.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("CREATE TABLE t (id)")
    monkeypatch.chdir(tmp_path)
    for text in (
        *("my shop.db", "sqlite:my shop.db", "sqlite://my shop.db", "sqlite:///my%20shop.db?mode=ro"),
        *(str(path), f"sqlite://{path}", f"sqlite:///{path}", path.as_uri()),
    ):
        assert parse(text).text == f"sqlite:///{path}", text
    assert parse("a.csv\nb.csv", folder="/data") == Address("files", paths=("/data/a.csv", "/data/b.csv"))
