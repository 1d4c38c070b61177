"""Reads the address of a database, or the paths of files, as people write them.

A password may be escaped (``p%40ss``) or not (``p@ss``), so the host begins after the last ``@``. No message of this
module repeats an address, because a mistyped one may have its password anywhere.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal
from urllib.parse import quote, unquote

from ourodb.config import expanded
from ourodb.connectors.problems import ImportProblem

Kind = Literal["postgresql", "mysql", "sqlite", "cassandra", "files"]

_SERVERS: Final[dict[str, Kind]] = {
    "postgresql": "postgresql",
    "postgres": "postgresql",
    "pgsql": "postgresql",
    "mysql": "mysql",
    "mariadb": "mysql",
    "cassandra": "cassandra",
    "scylla": "cassandra",
    "scylladb": "cassandra",
}
_SCHEME: Final = re.compile(r"(?:jdbc:)?(?P<name>[a-z][a-z0-9]*)(?:\+\w+)?:(?P<slashes>//)?", re.IGNORECASE)
_PARAMETERS: Final = re.compile(r"\?(?=[\w-]+=|$)")
_HOST: Final = re.compile(r"(?:\[(?P<ipv6>[^\]]+)\]|(?P<name>[^:\[\]]*))(?::(?P<port>[0-9]{0,5}))?")
_LOGIN: Final = re.compile(r":\S*@|\b(?:password|pwd|dbname)\s*=", re.IGNORECASE)
_SAME_AS: Final = {
    "dbname": "database",
    "socket": "host",
    "unix_socket": "host",
    **dict.fromkeys(("passwd", "pass", "pwd"), "password"),
}
_SQLITE_HEADER: Final = b"SQLite format 3\0"
_PORT_MAX: Final = 65_535
_FORM: Final = "write it as postgresql://USER@HOST:PORT/DATABASE"


@dataclass(frozen=True)
class Address:
    """Attributes:
    host: a name, several with commas between them, or the path of a socket or of its folder.
    port: 0 for the usual one.
    parameters: what follows the ``?``, apart from what has a field here.
    paths: absolute; of a SQLite database, or of files, folders and patterns.
    """

    kind: Kind
    user: str = ""
    password: str = field(default="", repr=False)
    host: str = ""
    port: int = 0
    database: str = ""
    parameters: dict[str, str] = field(default_factory=dict, repr=False)
    paths: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The address without passwords, for plans and messages; ``parse`` reads it back."""
        if self.kind == "files":
            return "\n".join(self.paths)
        if self.kind == "sqlite":
            return f"sqlite:///{self.paths[0]}"
        parameters = {name: value for name, value in self.parameters.items() if "password" not in name}
        port = f":{self.port}" if self.port else ""
        if self.host.startswith("/") or not self.host:
            hosts = ""
            socket = "host" if self.kind == "postgresql" else "socket"
            parameters |= {name: value for name, value in ((socket, self.host), ("port", port[1:])) if value}
        else:
            hosts = ",".join((f"[{one}]" if ":" in one else one) + port for one in self.host.split(","))
        user = f"{quote(self.user, safe='')}@" if self.user else ""
        query = "&".join(f"{name}={quote(value)}" for name, value in parameters.items())
        return f"{self.kind}://{user}{hosts}/{quote(self.database, safe='')}{'?' if query else ''}{query}"


def parse(text: str, password: str = "", folder: str = "") -> Address:
    """Args:
        text: an address, or paths on a line each.
        password: counts if the address has none.
        folder: where relative paths begin, if not in the current folder.
    Raises:
        ImportProblem: it is no address.
    """
    scheme = _SCHEME.match(text.strip())
    if scheme is not None:
        name, rest = scheme["name"].lower(), text.strip()[scheme.end() :]
        if name in ("sqlite", "sqlite3"):
            return _sqlite(rest, folder, has_slashes=bool(scheme["slashes"]))
        if name in _SERVERS:
            if not scheme["slashes"]:
                raise ImportProblem(f"the address lacks the two slashes of {name}://")
            return _server(_SERVERS[name], rest, password)
        if name == "file" and scheme["slashes"]:
            text = unquote(rest)
        elif scheme["slashes"]:
            raise ImportProblem(
                f"{name}:// is no source. There are postgresql://, mysql://, mariadb://, sqlite:///, cassandra://"
                " and files on this machine; export anything else to CSV or Parquet"
            )
    paths = tuple(_absolute(line, folder) for line in text.split("\n") if line)
    if _LOGIN.search(text) and not any(map(os.path.lexists, paths)):
        raise ImportProblem(f"that is no file, and no address; {_FORM}")
    if not paths:
        raise ImportProblem("the address is empty; name a database or a file")
    return Address("sqlite" if len(paths) == 1 and _is_sqlite(paths[0]) else "files", paths=paths)


def _server(kind: Kind, text: str, password: str) -> Address:
    front, query = [*_PARAMETERS.split(text, maxsplit=1), ""][:2]
    if "@" in query and ":" in front and "@" not in front and "/" not in front:
        # That ? is in the password.
        at = text.rindex("@")
        place, query = [*_PARAMETERS.split(text[at:], maxsplit=1), ""][:2]
        front = text[:at] + place
    login, _, place = front.rpartition("@")
    user, _, own_password = login.partition(":")
    if "/" in user:
        # That @ is in the database's name.
        user, own_password, place = "", "", front
    hosts, _, database = place.partition("/")
    host, port = _hosts(hosts)
    parts = {
        "user": user,
        "password": own_password,
        "host": host,
        "port": port,
        "database": database.rstrip("/"),
    }
    parameters: dict[str, str] = {}
    for pair in filter(None, query.split("&")):
        name, _, value = pair.partition("=")
        name = _SAME_AS.get(name.lower(), name.lower())
        (parts if name in parts else parameters)[name] = value
    port = parts["port"] or "0"
    if not (port.isascii() and port.isdecimal() and len(port) <= 5 and int(port) <= _PORT_MAX):
        raise ImportProblem(f"the address's port is no number up to {_PORT_MAX}; {_FORM}")
    return Address(
        kind,
        user=unquote(parts["user"]),
        password=_unescaped(parts["password"]) or password,
        host=unquote(parts["host"]),
        port=int(port),
        database=unquote(parts["database"]),
        parameters={name: unquote(value) for name, value in parameters.items()},
    )


def _hosts(text: str) -> tuple[str, str]:
    """The names with commas between them, and their port."""
    names, ports = [], set()
    for one in text.split(","):
        found = _HOST.fullmatch(one.strip())
        if found is None:
            raise ImportProblem(
                f"the address has no HOST or HOST:PORT; {_FORM}, and give a password with special characters in"
                " OURO_SOURCE_PASSWORD"
            )
        names.append(found["ipv6"] or found["name"])
        ports.add(found["port"] or "")
    ports.discard("")
    if len(ports) > 1:
        raise ImportProblem("the address's hosts have different ports; name one host")
    return ",".join(names), ports.pop() if ports else ""


def _unescaped(password: str) -> str:
    """A password whose % signs aren't all escapes of UTF-8 wasn't escaped."""
    if re.search(r"%(?![0-9A-Fa-f]{2})", password):
        return password
    try:
        return unquote(password, errors="strict")
    except UnicodeDecodeError:
        return password


def _sqlite(rest: str, folder: str, *, has_slashes: bool) -> Address:
    """SQLAlchemy's ``sqlite:///a/b`` is relative; other tools mean ``/a/b``. The file that exists decides."""
    spellings = (rest, unquote(_PARAMETERS.split(rest)[0]))
    meanings = [one for path in spellings for one in (path.removeprefix("/") if has_slashes else path, path)]
    paths = [_absolute(one, folder) for one in meanings if one.strip("/")]
    if not paths:
        raise ImportProblem("the address names no file; write sqlite:///shop.db, or just the file's path")
    return Address("sqlite", paths=(next(filter(os.path.isfile, paths), paths[0]),))


def _absolute(path: str, folder: str) -> str:
    """Links stay, since a file's name becomes its table's."""
    return os.path.normpath(Path(folder, expanded(path)).absolute())


def _is_sqlite(path: str) -> bool:
    try:
        # Reading from a pipe would take its first bytes away.
        if not Path(path).is_file():
            return False
        with Path(path).open("rb") as file:
            return file.read(len(_SQLITE_HEADER)) == _SQLITE_HEADER
    except OSError:
        return False
