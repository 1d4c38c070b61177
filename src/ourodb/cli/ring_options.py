"""The options of ``ouro serve`` that a ring of ``ouro up`` remembers for all its nodes.

New options add to the remembered ones, and replace only those of the same name. The ring keeps each as
``--name=value``, with absolute paths, since the next command may run in another folder.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from ourodb.cli.serve import parser
from ourodb.client.credentials import CA
from ourodb.client.local.layout import PLAN, LayoutError
from ourodb.config import ENVIRONMENT_PREFIX, OPTIONS, Config, expanded, load
from ourodb.errors import ConfigurationProblem

OWN_OPTIONS: Final = (
    "data", "listen", "advertise", "cql_port", "peer_port", "admin_port", "dc", "rack", "host_id", "secret", "join",
    "bootstrap", "replace", "rejoin", "take_back", "force", "cores", "core_addresses", "new_cores", "delay_ms",
    "founder",
)  # fmt: skip
"""Options of ``ouro serve`` that ``up`` sets for each node itself."""
TLS_FILES: Final = ("tls_cert", "tls_key", "tls_ca")
PATHS: Final = ("config", "postgres_bin", *TLS_FILES)
LOGIN_RULES: Final = "ourodb.hba"
PROTECTIONS: Final = ("auth", "postgres_password", "tls_cert", "tls_ca", "tls_clients")


def check_options(options: Sequence[str]) -> Config:
    """Parse options for ``ouro serve``, before anything is saved or started.

    Raises:
        LayoutError: they are invalid, or ``up`` sets them for each node itself.
    """
    given = _by_name(options)
    for name in OWN_OPTIONS:
        if name in given:
            raise LayoutError(f"after --: --{_dashed(name)} is set by ouro up for each node")
    file = given.pop("config", None)
    try:
        config = load(given, {}, file)
    except ConfigurationProblem as error:
        raise LayoutError(f"after --: {error}") from error
    for name in TLS_FILES:
        if (path := getattr(config, name)) and not os.access(expanded(path), os.R_OK):
            raise LayoutError(f"after --: --{_dashed(name)} {path} isn't a file that can be read")
    return config


def config_of(options: Sequence[str]) -> Config:
    """What remembered options amount to. The nodes themselves report those that have become invalid."""
    try:
        given = _by_name(options)
        file = given.pop("config", None)
        return load(given, {}, file)
    except LayoutError, ConfigurationProblem:
        return Config()


def merged(remembered: Sequence[str], new: Sequence[str], forget: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the ring's next options.

    Raises:
        LayoutError: there is no such option to forget, or a new value would silently open the ring.
    """
    kept = _by_name(remembered, f"in the ring's {PLAN}")
    dropped = [name.strip(" -").replace("-", "_") for names in forget for name in names.split(",")]
    for name in dropped:
        if name not in kept:
            names = ", ".join(map(_dashed, kept))
            raise LayoutError(
                f"--forget {_dashed(name)}: the ring remembers {f'only {names}' if kept else 'no options'}"
            )
    if "postgres" in dropped:
        dropped.append("postgres_servers")
    if "tls_cert" in dropped:
        dropped += [*TLS_FILES, "tls", "tls_clients"]
    given = {name: _absolute(name, value) for name, value in _by_name(new).items()}
    options = _as_words({name: value for name, value in kept.items() if name not in dropped} | given)
    settings = kept.get("postgres_settings", "") if "postgres_settings" not in dropped else ""
    if (
        LOGIN_RULES in settings.lower()
        and LOGIN_RULES not in given.get("postgres_settings", settings).lower()
    ):
        raise LayoutError(
            f"after --: these --postgres-settings replace some with {LOGIN_RULES}; set it again, or add"
            " --forget postgres-settings"
        )
    if "config" in given and "config" not in dropped:
        before, after = config_of(remembered).chosen(), config_of(options).chosen()
        for name in PROTECTIONS:
            if name in before and name not in (*after, *given, *dropped):
                raise LayoutError(
                    f"after --: this --config replaces a file that sets {_dashed(name)}; set it again, or add"
                    " --forget config"
                )
    return options


def lost_variables(names: Sequence[str], options: Sequence[str]) -> list[str]:
    """Those of a running node's environment variables that set an option which it would lack after a restart."""
    given = {*_by_name(options), *OWN_OPTIONS}
    unset = [f"{ENVIRONMENT_PREFIX}{name.upper()}" for name in ("config", *OPTIONS) if name not in given]
    return [name for name in unset if name in names and name not in os.environ]


def own_tls(folder: Path) -> tuple[str, str]:
    """The options by which nodes speak TLS with the ring's own authority."""
    # It takes a while to load, and few want it.
    from ourodb.client.local.authority import NODE

    return f"--tls-cert={folder.resolve() / NODE}", f"--tls-ca={folder.resolve() / CA}"


def has_own_tls(folder: Path, options: Sequence[str]) -> bool:
    return all(option in options for option in own_tls(folder))


def with_own_tls(folder: Path, options: Sequence[str]) -> tuple[str, ...]:
    return merged([one for one in options if not one.startswith("--tls-key=")], own_tls(folder))


def shown_options(options: Sequence[str]) -> str:
    """The options as one would type them, without a password."""
    given = _by_name(options)
    if given.get("postgres_password", "")[:1] not in ("", "@"):
        given["postgres_password"] = "..."
    return shlex.join(_as_words(given))


def _by_name(options: Sequence[str], source: str = "after --") -> dict[str, str]:
    try:
        parsed = parser().parse_args(options)
    except ConfigurationProblem as error:
        raise LayoutError(f"{source}: {error}") from error
    return {name: value for name, value in vars(parsed).items() if value is not None}


def _as_words(options: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(f"--{_dashed(name)}={value}" for name, value in sorted(options.items()))


def _dashed(name: str) -> str:
    return name.replace("_", "-")


def _absolute(name: str, value: str) -> str:
    if name == "postgres_password" and value.startswith("@"):
        return f"@{expanded(value[1:]).absolute()}"
    return str(expanded(value).absolute()) if value and name in PATHS else value
