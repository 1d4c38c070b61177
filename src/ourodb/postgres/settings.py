"""PostgreSQL's settings and its rules for logins, from the node's options.

Each of these wins over those before it: our defaults, in ``postgresql.conf``; those of ALTER SYSTEM; and on the command
line ``--postgres-settings``, and what the node or the extension depends on.
"""

from __future__ import annotations

import ipaddress
import re
import shlex
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import Final

from ourodb.base import limits
from ourodb.base.machine import memory_bytes
from ourodb.config import Config
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.run_folder import RunFolder

DEFAULTS: Final = {
    "log_line_prefix": "[%p] %q%u@%d ",
    "log_checkpoints": "off",
    # The folder is never read again after a crash.
    "fsync": "off",
    "io_method": "sync",
    # Otherwise each new backend maps a file for the statistics.
    "min_dynamic_shared_memory": "4MB",
    # Ten times PostgreSQL's. The planner prices each row as if it came from a node, but a small table is in the cache.
    # There a plan that is cheaper than this ends before its workers have repaid their start.
    "parallel_setup_cost": "10000",
    # A client that has vanished would hold its row locks for hours.
    "tcp_keepalives_idle": "60",
    "tcp_keepalives_interval": "10",
}
FIXED: Final = {
    # PostgreSQL's own recovery would bring back a catalog that may differ from the stored one.
    "restart_after_crash": "off",
    # Such memory goes with the processes and their folder.
    "shared_memory_type": "mmap",
    "dynamic_shared_memory_type": "mmap",
    "logging_collector": "off",
    "log_destination": "stderr",
    "lc_messages": "C",
    "password_encryption": "scram-sha-256",
}
PRELOADED: Final = "shared_preload_libraries"
TESTED_LIBRARIES: Final = ("pg_stat_statements", "auto_explain", "passwordcheck")
"""The libraries that an operator may preload. Another's background worker would run on every server, and its DDL would
lock only that one."""
RULES: Final = "ourodb.hba"
MAPS: Final = "ourodb.ident"
RESERVED: Final = ("ourodb.*", "unix_socket_*", "data_directory", "hba_file", "ssl_ca_file")
"""Patterns for what no operator sets, beside ``own_settings``, unless it is free."""
FREE: Final = (RULES, MAPS, "ourodb.slot_timeout", "ourodb.max_staleness", "ourodb.max_lag")
USELESS: Final = ("archive_*", "synchronous_standby_names", "summarize_wal", "recovery_*", "restore_command")
"""Settings that promise copies from PostgreSQL's own log, which has no rows."""
LOCAL: Final = (
    "ssl_*_file",
    "ssl_crl_dir",
    "ident_file",
    "external_pid_file",
    "*_auth_delay",
    "dynamic_library_path",
    "extension_control_path",
)
"""Settings that ALTER SYSTEM refuses: they name a machine's files, or make a server look as if it hangs."""
SEARCH_PATHS: Final = {"dynamic_library_path": "$libdir", "extension_control_path": "$system"}
"""The search paths with their defaults. The run folder follows, for ``CREATE EXTENSION ourodb``."""
ASSIGNMENT: Final = re.compile(r"([a-z_][\w.]*)=(.*)", re.IGNORECASE | re.DOTALL)


def cache_mb(config: Config) -> int:
    """The default of ``shared_buffers``. It comes out of the page cache, which plain PostgreSQL would read instead."""
    machine_mb = memory_bytes() >> 20
    spare_mb = machine_mb - (config.memory_mb or machine_mb // 2)
    most_mb = min(spare_mb // limits.POSTGRES_CACHE_PARTS, config.row_cache_mb, limits.POSTGRES_CACHE_MB_MAX)
    return max(most_mb, limits.POSTGRES_CACHE_MB_MIN)


def own_settings(config: Config, folder: RunFolder) -> dict[str, str]:
    """The settings that the node depends on."""
    return FIXED | {
        "listen_addresses": "*" if config.listen == "::" else config.listen,
        "ourodb.keys_max": str(config.postgres_keys or limits.OPEN_KEYS_MAX),
        "port": str(config.postgres),
        "unix_socket_directories": f'"{folder.home}"',
        "config_file": str(folder.defaults),
        "ssl": "on" if config.tls_cert else "off",
        "ssl_cert_file": str(folder.certificate),
        "ssl_key_file": str(folder.key),
        "ourodb.authorities": str(folder.authorities) if config.tls_cert and config.tls_ca else "",
        "ourodb.demands_password": str(bool(config.postgres_password)),
        "ourodb.demands_tls": str(bool(config.tls_cert) and config.tls == "required"),
        "ourodb.demands_certificate": str(config.tls_clients == "certificate"),
        "ourodb.trial": str(folder.trial),
        "ourodb.useless_settings": " ".join(USELESS),
        "ourodb.local_settings": " ".join(LOCAL),
        "ourodb.tested_libraries": " ".join(TESTED_LIBRARIES),
    }


def chosen_settings(text: str, reserved: Collection[str]) -> dict[str, str]:
    """Parse ``--postgres-settings``.

    Raises:
        ConfigurationProblem: it isn't a list of NAME=VALUE, or names a reserved setting.
    """
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise ConfigurationProblem(f"--postgres-settings: {str(error).lower()}") from None
    chosen = {}
    for word in words:
        if (found := ASSIGNMENT.fullmatch(word)) is None:
            raise ConfigurationProblem(
                f"--postgres-settings: '{word}' isn't NAME=VALUE; blanks separate settings"
            )
        name = found[1].lower()
        if name == PRELOADED:
            if not all(library.strip() in TESTED_LIBRARIES for library in found[2].split(",")):
                raise ConfigurationProblem(
                    f"--postgres-settings: {name} can only be {', '.join(TESTED_LIBRARIES)} or a list of these"
                )
        elif name not in FREE and _matches(name, (*reserved, *RESERVED)):
            raise ConfigurationProblem(f"--postgres-settings: OuroDB sets {name} itself; leave it out")
        chosen[name] = found[2]
    return chosen


def _matches(name: str, patterns: Collection[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def useless_among(chosen: Mapping[str, str]) -> list[str]:
    return [name for name, value in chosen.items() if _matches(name, USELESS) and value not in ("", "off")]


def merged(chosen: dict[str, str], fixed: dict[str, str], folder: RunFolder) -> dict[str, str]:
    """Return the command line's settings. The operator's libraries load after ours, so their hooks call ours."""
    libraries = ",".join(each[PRELOADED] for each in (fixed, chosen) if PRELOADED in each)
    names = " ".join([*RESERVED, *(name for name in fixed if not _matches(name, RESERVED))])
    paths = {name: f"{chosen.get(name, usual)}:{folder.path}" for name, usual in SEARCH_PATHS.items()}
    return chosen | fixed | paths | {PRELOADED: libraries, "ourodb.fixed_settings": names}


def as_file(settings: Mapping[str, str]) -> str:
    escapes = str.maketrans({"\\": r"\\", "'": r"\'", "\n": r"\n"})
    return "".join(f"{name} = '{value.translate(escapes)}'\n" for name, value in settings.items())


def as_arguments(settings: Mapping[str, str]) -> list[str]:
    return [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]


def login_rules(config: Config) -> str:
    """Return the default of ``ourodb.hba``. It has no rule for the Unix socket, which only the watchdog probes.

    Raises:
        ConfigurationProblem: logins need passwords, and the superuser has none.
    """
    if config.postgres_password:
        # This method speaks SCRAM, except with a role whose password is stored as MD5, as one that has moved in may be.
        sources, method = ["all"], "md5"
    elif ipaddress.ip_address(config.listen).is_loopback and config.auth != "password":
        sources, method = ["127.0.0.0/8", "::1/128"], "trust"
    else:
        cause = "--auth password" if config.auth == "password" else f"--listen {config.listen}"
        raise ConfigurationProblem(
            f"with {cause} PostgreSQL asks for passwords; give its user postgres one: --postgres-password @FILE"
        )
    secure = f"{method} clientcert=verify-ca" if config.tls_clients == "certificate" else method
    kinds = {"hostssl": secure} if config.tls_cert else {}
    if not config.tls_cert or config.tls == "optional":
        kinds["hostnossl"] = method
    return "".join(f"{kind} all all {source} {how}\n" for kind, how in kinds.items() for source in sources)
