"""Statements as others may read them."""

import pytest

from ourodb.query.session.access.audit import without_passwords

pytestmark = pytest.mark.slow

WORD = "geheim"


@pytest.mark.parametrize(
    "statement",
    [
        f"CREATE ROLE x WITH PASSWORD = '{WORD}' AND LOGIN = true",
        f"create user x with password '{WORD}''{WORD}' superuser",
        f"CREATE ROLE x WITH PASSWORD = $${WORD} '$$ AND LOGIN = true",
        f"ALTER ROLE x WITH HASHED PASSWORD='{WORD}';",
        f"CREATE ROLE x WITH PASSWORD /* of x */ =\n-- here\n '{WORD}'",
        f"CREATE ROLE x WITH PASSWORD = '{WORD}",
        f"CREATE ROLE x WITH PASSWORD = 'a'{WORD}' AND LOGIN = true",
        f"CREATE ROLE x WITH PASSWORD = {WORD}",
        f'CREATE ROLE x WITH PASSWORD = "{WORD}"',
        f"CREATE USER x WITH PASSWORD'{WORD}'",
    ],
)
def test_no_password_is_shown_however_it_is_written(statement: str) -> None:
    shown = without_passwords(statement)
    assert WORD not in shown
    assert "'***'" in shown


@pytest.mark.parametrize(
    "statement",
    [
        'SELECT "password", name FROM users WHERE name = ?',
        "INSERT INTO users (name, password) VALUES (?, ?)",
        "UPDATE users SET password = ? WHERE name = 'ann'",
        "CREATE ROLE x WITH GENERATED PASSWORD AND LOGIN = true",
    ],
)
def test_other_statements_stay_as_they_are(statement: str) -> None:
    assert without_passwords(statement) == statement


def test_what_follows_a_password_stays() -> None:
    shown = without_passwords("UPDATE users SET password = 'a b', age = 3 WHERE name = 'ann'")
    assert shown == "UPDATE users SET password = '***', age = 3 WHERE name = 'ann'"
