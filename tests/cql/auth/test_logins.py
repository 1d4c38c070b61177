"""Many who log in at a time: those with the right password are let in, and nobody keeps the node busy with wrong ones.

If this fails, the clients of a node that was started again are refused, or somebody who tries passwords takes a core.
"""

from __future__ import annotations

from collections.abc import Callable
from types import MappingProxyType
from typing import Any

import pytest

from ourodb.cql.auth import passwords
from ourodb.cql.auth.model import Access, Role
from ourodb.errors import BadCredentials, Overloaded, RequestError
from ourodb.query.session.access.logins import COSTLY_MAX, HASHING_MAX, WAITING_MAX, Logins

pytestmark = pytest.mark.slow


class Random:
    def bytes(self, count: int) -> bytes:
        return bytes(count)


class Scheduler:
    """Doesn't wait."""

    def after(self, delay_ms: int, callback: Callable[[], None]) -> None:
        callback()


def hash_of_cost(rounds: int) -> str:
    return f"$2a${rounds}${'a' * 53}"


class Door:
    """Attributes: hashed: passwords, in order; told: what those who logged in heard."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.hashed: list[str] = []
        self.told: list[str | RequestError] = []
        self._later: list[tuple[Callable[..., bool], tuple[object, ...], Callable[[bool], None]]] = []
        role = Role("ann", can_login=True, password="right")
        others = {
            f"cost{rounds}": Role(f"cost{rounds}", can_login=True, password=hash_of_cost(rounds))
            for rounds in (passwords.ROUNDS_MAX, passwords.ROUNDS_MAX + 1)
        }
        access = Access(MappingProxyType({"ann": role, **others}))
        self.logins = Logins(lambda: access, self._apart, Scheduler(), Random(), b"secret")  # type: ignore[arg-type]
        monkeypatch.setattr(passwords, "fits", self._fits)

    def _fits(self, password: str, kept: str) -> bool:
        self.hashed.append(password)
        return password == kept

    def _apart(self, *asked: Any) -> None:
        self._later.append(asked)

    def log_in(self, password: str, address: str = "10.0.0.1", name: str = "ann") -> None:
        self.logins.authenticate(f"\0{name}\0{password}".encode(), address, self.told.append)

    def go_on(self) -> None:
        """What was put aside is done."""
        later, self._later = self._later, []
        for function, arguments, done in later:
            done(function(*arguments))


@pytest.mark.smoke
def test_all_connections_of_a_client_are_let_in_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    door = Door(monkeypatch)
    for _ in range(10 * HASHING_MAX):
        door.log_in("right")
    door.go_on()
    assert door.told == ["ann"] * 10 * HASHING_MAX
    assert door.hashed == ["right"]
    door.log_in("right", "10.0.0.2")
    assert door.told[-1] == "ann"


@pytest.mark.smoke
def test_one_address_has_only_so_many_passwords_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    door = Door(monkeypatch)
    for number in range(HASHING_MAX + 3):
        door.log_in(f"wrong {number}")
    assert [type(each) for each in door.told] == [Overloaded] * 3
    door.log_in("right", "10.0.0.2")
    door.go_on()
    assert len(door.hashed) == HASHING_MAX + 1
    assert door.told[-1] == "ann"
    assert sum(isinstance(each, BadCredentials) for each in door.told) == HASHING_MAX
    # From now on wrong ones cost nothing.
    door.log_in("wrong")
    assert isinstance(door.told[-1], BadCredentials)
    assert len(door.hashed) == HASHING_MAX + 1


@pytest.mark.smoke
def test_a_stored_hash_of_too_high_a_cost_is_never_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    door = Door(monkeypatch)
    door.log_in("any", name="cost15")
    door.go_on()
    assert door.hashed == []
    (refusal,) = door.told
    assert isinstance(refusal, BadCredentials)
    assert "cost 15" in str(refusal)
    assert "ALTER ROLE" in str(refusal)


@pytest.mark.smoke
def test_a_login_waits_for_one_costly_hash_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    door = Door(monkeypatch)
    door.log_in(hash_of_cost(14), name="cost14")
    for number in range(WAITING_MAX):
        door.log_in(f"wrong {number}", name="cost14")
    door.log_in("right")
    door.go_on()
    assert door.hashed == [hash_of_cost(14), "right"]
    assert door.told[-2:] == ["cost14", "ann"]
    for _ in range(WAITING_MAX):
        door.go_on()
    assert len(door.hashed) == COSTLY_MAX + 1
    assert len(door.told) == WAITING_MAX + 2


@pytest.mark.smoke
def test_a_login_waits_for_one_new_password_at_most(monkeypatch: pytest.MonkeyPatch) -> None:
    door = Door(monkeypatch)
    monkeypatch.setattr(passwords, "hashed", lambda password, salt: password)
    kept: list[str] = []
    for password in "abc":
        door.logins.hash(password, kept.append)
    door.log_in("right")
    door.go_on()
    assert (kept, door.told) == (["a"], ["ann"])
    door.go_on()
    door.go_on()
    assert kept == ["a", "b", "c"]
