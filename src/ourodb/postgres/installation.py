"""All that a node needs to start PostgreSQL, found and checked at its own start: a takeover is too late to fail."""

from __future__ import annotations

import hashlib
import ipaddress
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from ourodb import __version__
from ourodb.client.credentials import read_password
from ourodb.config import Config, expanded
from ourodb.errors import ConfigurationProblem
from ourodb.postgres import folder as data_folder
from ourodb.postgres.account import find_account
from ourodb.postgres.launch import Launch
from ourodb.postgres.library import find_library, sanitizer_environment
from ourodb.postgres.password import fingerprint
from ourodb.postgres.programs import find_programs, locale_environment, version_warning
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.settings import (
    DEFAULTS,
    RULES,
    as_arguments,
    as_file,
    cache_mb,
    chosen_settings,
    login_rules,
    merged,
    own_settings,
    useless_among,
)
from ourodb.postgres.starts import Start
from ourodb.postgres.trial import run_trial, trial_script
from ourodb.postgres.watchdog import FATAL

INHERITED: Final = ("PATH", "LD_LIBRARY_PATH")
"""The variables that PostgreSQL inherits. Others may hold the node's secret, or the keys of its backups."""

Pems = tuple[bytes, bytes, bytes]
"""A node's certificate, its key and its authorities."""


class Certificates(Protocol):
    """The node's files for TLS, which it renews while it runs."""

    @property
    def pems(self) -> Pems: ...


class Installation:
    def __init__(
        self, config: Config, tls: Certificates | None, check_port: Callable[[], None] = lambda: None
    ) -> None:
        """Raises ConfigurationProblem if PostgreSQL can't run, as ``check_port`` does for a taken port."""
        self.config = config
        self.tls = tls
        if tls is not None and b"ENCRYPTED" in tls.pems[1]:
            raise ConfigurationProblem(
                "PostgreSQL can't ask for the passphrase of the node's key; write one without:"
                f" openssl pkey -in {config.tls_key or config.tls_cert} -out FILE"
            )
        self._login_rules = login_rules(config)
        self._password = _password(config.postgres_password)
        self._chosen = chosen_settings(config.postgres_settings, self._fixed_settings(RunFolder(Path()), 0))
        self.account = find_account(config.postgres_user, has_password=bool(self._password))
        self.programs = find_programs(config.postgres_bin)
        self.version_warning = version_warning(self.programs)
        self._environment = {name: os.environ[name] for name in INHERITED if name in os.environ}
        self._check_settings()
        self._ignored = useless_among(self._chosen)
        for name in self._ignored:
            del self._chosen[name]
        self._check_secret()
        if config.postgres in (config.cql_port, config.peer_port, config.admin_port):
            raise ConfigurationProblem(f"--postgres {config.postgres} is one of the node's other ports")
        check_port()
        self._library = find_library(self.programs)
        self._environment |= sanitizer_environment() | locale_environment()
        try:
            self.problem = self._try_start()
            """Why no server would start here; may be empty. The node runs all the same, for its replicas' sake."""
        except OSError as error:
            self.problem = f"{error}; TMPDIR names another place for its folder"

    def _fixed_settings(self, folder: RunFolder, seat: int) -> dict[str, str]:
        return own_settings(self.config, folder) | data_folder.settings(folder.library, folder.socket, seat)

    def _check_settings(self) -> None:
        """Have PostgreSQL parse the settings, as the server's user."""
        settings = ["-D", "/", *as_arguments(self._chosen | {"config_file": os.devnull})]
        try:
            done = self.account.run([self.programs / "postgres", "-C", "port", *settings], self._environment)
        except OSError as error:
            raise ConfigurationProblem(
                f"the user {self.account.name} can't run the PostgreSQL in {self.programs}: {error.strerror}."
                " `ouro install-postgres` fetches one that all users can run"
            ) from error
        if done.returncode:
            raise ConfigurationProblem(
                f"--postgres-settings: {' '.join(done.stderr.split(FATAL)[-1].split())}"
            )

    def _try_start(self) -> str:
        """Make a folder, and try the chosen settings. Raise if they are at fault; return any other problem."""
        folder = self.new_folder()

        def problem_of(chosen: dict[str, str]) -> str:
            self._fill(folder, merged(chosen, self._fixed_settings(folder, 0), folder))
            return run_trial(folder, {"ourodb.check_rules": "new"}, self._environment, self.account)

        try:
            with folder.held():
                if self.tls is not None:
                    self.write_certificates(folder, self.tls.pems)
                folder.add_library(self._library, self.account)
                problem = problem_of(self._chosen) if self._chosen else ""
                # Another node's server may hold all huge pages of the machine, and free them later.
                if problem and problem_of(self._chosen | {"huge_pages": "try"}) and not problem_of({}):
                    raise ConfigurationProblem(f"--postgres-settings: PostgreSQL doesn't start: {problem}")
                return problem
        finally:
            folder.remove()

    def _check_secret(self) -> None:
        secret, account = self.config.secret, self.account
        if not account.is_shared and secret.startswith("@") and account.can_read(expanded(secret[1:])):
            raise ConfigurationProblem(
                f"PostgreSQL's user {account.name} can read the cluster's secret; close it: chmod 600 {secret[1:]}"
            )

    def warning(self) -> str:
        """How the server opens the node's files or the cluster's secret to others; may be empty."""
        secret, account = self.config.secret, self.account
        if account.is_shared and not self._password:
            return (
                "PostgreSQL asks for no password, so every user of this machine can run programs as the node's"
                " user; --postgres-password @FILE prevents that"
            )
        if ipaddress.ip_address(self.config.listen).is_loopback:
            return ""
        if account.is_shared:
            return "PostgreSQL runs as the node's user: its superusers can read the cluster's secret and data"
        if secret and not secret.startswith("@") and secret != os.environ.get("OURO_SECRET"):
            return (
                f"PostgreSQL's user {account.name} may see the secret among the options; use --secret @FILE"
            )
        return ""

    def warning_of_settings(self) -> str:
        names = ", ".join(self._ignored)
        return names and f"PostgreSQL's write-ahead log has no rows, so it ignores {names}; use `ouro backup`"

    def password_fingerprint(self, salt: bytes) -> str:
        return fingerprint(self._password, salt)

    def new_folder(self) -> RunFolder:
        owner = hashlib.sha256(bytes(self.config.data_path.resolve())).hexdigest()[:8]
        return RunFolder.create(owner, self.account)

    def _fill(self, folder: RunFolder, settings: dict[str, str]) -> None:
        ours = DEFAULTS | {"shared_buffers": f"{cache_mb(self.config)}MB", RULES: self._login_rules}
        defaults = data_folder.DEFAULTS + as_file(ours)
        folder.write(folder.defaults, defaults.encode(), self.account)
        folder.write(folder.trial, os.fsencode(trial_script(self.programs, folder, settings)), self.account)

    def prepare(self, folder: RunFolder, seat: int, start: Start, *, is_password_agreed: bool) -> Launch:
        """Fill the folder for a seat's server. Raises OSError."""
        folder.add_library(self._library, self.account)
        folder.write(folder.warning, b"", self.account, 0o600)
        settings = merged(self._chosen, self._fixed_settings(folder, seat), folder)
        self._fill(folder, settings)
        return Launch(
            __version__,
            seat,
            str(folder.path),
            str(self.programs),
            self.account,
            self._environment,
            settings,
            self._password,
            is_password_agreed,
            start,
            tuple(self._chosen),
        )

    def write_certificates(self, folder: RunFolder, pems: Pems) -> None:
        for path, content in zip((folder.certificate, folder.key, folder.authorities), pems, strict=True):
            folder.write(path, content, self.account)


def _password(said: str) -> str:
    try:
        password = read_password(said)
    except (OSError, UnicodeError) as error:
        raise ConfigurationProblem(f"--postgres-password {said} can't be read: {error}") from error
    if said and not password:
        raise ConfigurationProblem(f"--postgres-password {said} is an empty file")
    return password
