"""Checks clients' names and passwords: SASL PLAIN, as Cassandra's drivers speak it.

Hashing a password takes tens of milliseconds; a helper process hashes one at a time. Three rules keep password guessing
from occupying the node. Once a role has logged in, the node checks its right and wrong passwords against a quick
digest. An address may have only a few passwords waiting, and connections with the same password count once. And the
node delays each refusal.

A role may change its own password at any rate, and to a hash of a higher cost. Such work has its own queue, which sends
one job at a time to the helper, so other logins wait for at most one job. The node never computes a hash beyond
``passwords.ROUNDS_MAX``, which an earlier release may have stored.

The SQL process logs in as its client's role, with a password that only the cluster's nodes know, and has that role's
permissions.
"""

from __future__ import annotations

import hashlib
import hmac
from collections import Counter, deque
from collections.abc import Callable
from typing import Any, Final

from ourodb.base.ports import ProcessRunner, Random, Scheduler
from ourodb.cql.auth import passwords
from ourodb.cql.auth.model import Access
from ourodb.errors import BadCredentials, Overloaded, RequestError
from ourodb.query.sql_messages import NODE

REFUSED_MS: Final = 200
"""The node delays a refusal by this time."""
HASHING_MAX: Final = 16
"""How many passwords from one address may wait to be hashed."""
WAITING_MAX: Final = 64
"""How many passwords from all addresses may wait to be hashed."""
COSTLY_MAX: Final = 16
"""How many passwords for one role may wait to be compared with a hash of a higher cost."""
KNOWN_MAX: Final = 10_000

OnLogin = Callable[[str | RequestError], None]
"""Receives the name of the role, or the refusal."""


class Logins:
    """Authenticates the clients of one node."""

    def __init__(
        self,
        access: Callable[[], Access],
        in_worker_process: ProcessRunner,
        scheduler: Scheduler,
        random: Random,
        secret: bytes,
    ) -> None:
        """Args:
        access: returns the current roles.
        secret: the cluster's secret.
        """
        self.refused = 0
        """Counts the refused logins."""
        self._access = access
        self._in_worker_process = in_worker_process
        self._scheduler = scheduler
        self._random = random
        self._key = random.bytes(32)
        self._known: dict[str, tuple[str, bytes]] = {}
        """By role: the stored hash that last matched, and a quick digest of the password."""
        self._hashing: Counter[str] = Counter()
        """Passwords that wait to be hashed, by address."""
        self._costly: Counter[str] = Counter()
        """The same for hashes of a higher cost, by role."""
        self._behind: deque[tuple[Callable[..., Any], tuple[object, ...], Callable[[Any], None]]] = deque()
        """The queue of jobs that other logins shouldn't wait for. Its first job is running."""
        self._asking: dict[tuple[str, str, bytes], list[Callable[[bool], None]]] = {}
        """The callbacks that wait for a comparison, by role, hash and digest."""
        self.node_password = password_of_nodes(secret)

    def authenticate(self, token: bytes | None, address: str, done: OnLogin) -> None:
        """Check the token of AUTH_RESPONSE: ``role to act as | name | password``, separated by zero bytes."""
        parts = (token or b"").split(b"\0")
        if len(parts) != 3:
            error = "Credential format error: username or password is empty or contains NUL(\\0) character"
            self._refuse(error, done)
            return
        role, name, password = (part.decode("utf-8", "replace") for part in parts)
        if not password:
            self._refuse("Password must not be null", done)
        elif not name:
            self._refuse("Authentication ID must not be null", done)
        elif name == NODE and hmac.compare_digest(password.encode(), self.node_password.encode()):
            done(role)
        else:
            self.check(name, password, address, done)

    def check(self, name: str, password: str, address: str, done: OnLogin) -> None:
        """Check that the password is the role's, and that the role may log in."""
        wrong = f"Provided username {name} and/or password are incorrect"
        role = self._access().roles.get(name)
        if role is None or not role.password:
            self._refuse(wrong, done)
            return
        rounds = passwords.rounds_of(role.password)
        if rounds > passwords.ROUNDS_MAX:
            self._refuse(
                f"The password of {name} is kept as a hash of cost {rounds}, and nodes compute at most"
                f" {passwords.ROUNDS_MAX}: have it set anew with ALTER ROLE ... WITH PASSWORD",
                done,
            )
            return
        digest = hashlib.blake2b(password.encode("utf-8", "replace"), key=self._key, digest_size=32).digest()
        kept = role.password
        known = self._known.get(name)

        def judged(fits: bool) -> None:
            if not fits:
                self._refuse(wrong, done)
            elif not role.can_login:
                self._refuse(f"{name} is not permitted to log in", done)
            else:
                done(name)

        if known is not None and known[0] == kept:
            judged(hmac.compare_digest(known[1], digest))
            return
        asked = name, kept, digest
        is_costly = rounds > passwords.ROUNDS
        if is_costly:
            is_full = self._costly[name] >= COSTLY_MAX
        else:
            is_full = self._hashing[address] >= HASHING_MAX or self._hashing.total() >= WAITING_MAX
        if asked in self._asking:
            self._asking[asked].append(judged)
        elif is_full:
            self._refuse("Too many are logging in; try again", done, Overloaded)
        else:
            self._asking[asked] = [judged]
            self._compare(asked, password, address, is_costly)

    def _compare(self, asked: tuple[str, str, bytes], password: str, address: str, is_costly: bool) -> None:
        """Compare a password with its hash, and give the result to all waiting callbacks."""
        name, kept, digest = asked
        counts, key = (self._costly, name) if is_costly else (self._hashing, address)
        counts[key] += 1

        def judged_by_all(fits: bool) -> None:
            counts[key] -= 1
            if not counts[key]:
                del counts[key]
            if fits:
                if len(self._known) >= KNOWN_MAX:
                    self._known.clear()
                self._known[name] = kept, digest
            for judged in self._asking.pop(asked):
                judged(fits)

        if is_costly:
            self._line_up(passwords.fits, (password, kept), judged_by_all)
        else:
            self._in_worker_process(passwords.fits, (password, kept), judged_by_all)

    def hash(self, password: str, done: Callable[[str], None]) -> None:
        """Hash a new password for storage."""
        self._line_up(passwords.hashed, (password, self._random.bytes(passwords.SALT_BYTES)), done)

    def _line_up(
        self, function: Callable[..., Any], arguments: tuple[object, ...], done: Callable[[Any], None]
    ) -> None:
        self._behind.append((function, arguments, done))
        if len(self._behind) == 1:
            self._in_worker_process(function, arguments, self._move_up)

    def _move_up(self, outcome: object) -> None:
        _, _, done = self._behind.popleft()
        if self._behind:
            function, arguments, _ = self._behind[0]
            self._in_worker_process(function, arguments, self._move_up)
        done(outcome)

    def _refuse(self, reason: str, done: OnLogin, kind: type[RequestError] = BadCredentials) -> None:
        self.refused += 1
        self._scheduler.after(REFUSED_MS, lambda: done(kind(reason)))


def password_of_nodes(secret: bytes) -> str:
    """The password with which the cluster's own processes log in, derived from the cluster's secret."""
    return hashlib.blake2s(secret, digest_size=32, person=b"login").hexdigest()
