"""Words the command that adds an extra to this installation, or compiles it.

The command repeats the tool and the source with which OuroDB was installed. The project publishes no package, so it
names one of an index only for an installation that came from there.

Source: "Recording the Direct URL Origin of installed distributions", in the Python Packaging User Guide.
"""

from __future__ import annotations

import json
import shlex
import shutil
import sys
import tomllib
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from ourodb import NOT_COMPILED, __version__, is_compiled

NAME: Final = "ourodb"


def how_to_install(extra: str = "", *, compiled: bool = False, for_any_shell: bool = False) -> str:
    """Return the command for a message, in backticks. ``for_any_shell``: the reader may have another PATH."""
    tool, extras = _tool(for_any_shell)
    extras = sorted({*extras, extra} - {""})
    brackets = f"[{','.join(extras)}]" if extras else ""
    origin, place = _origin(), ""
    is_built = origin is not None and origin.get("url", ".whl").endswith(".whl")
    if origin is None or (compiled and is_built):
        words, place, is_built = [f".{brackets}"], " in the folder of OuroDB's sources", False
    else:
        words = _requirement(origin, brackets, may_link=not compiled)
    # Else the tools keep what has the same version, or take the wheel that they have built before.
    if compiled and tool[0] == "uv":
        tool += ["--reinstall-package", NAME, "--no-cache"]
    elif compiled and origin and not place and "dir_info" not in origin:
        tool += ["--force-reinstall", "--no-deps", "--no-cache-dir"]
    variable = "OURO_COMPILE=1 " if compiled or (is_compiled() and not is_built) else ""
    return f"`{variable}{shlex.join([*tool, *words])}`{place}"


def compiling_advice() -> str:
    return f"{NOT_COMPILED}. Run {how_to_install(compiled=True)}, and restart the nodes"


def _tool(for_any_shell: bool) -> tuple[list[str], list[str]]:
    """The command that installs into this environment, and the extras that it would remove unless they are named."""
    home = Path(sys.prefix)
    if (home / "pipx_metadata.json").exists():
        return ["pipx", "runpip", home.name, "install"], []
    if (receipt := home / "uv-receipt.toml").exists():
        main = tomllib.loads(receipt.read_text())["tool"]["requirements"][0]
        return ["uv", "tool", "install"], main.get("extras", []) if isinstance(main, dict) else []
    # The finder of setuptools changes its ways once it is asked for pip.
    if PathFinder.find_spec("pip") is None:
        return ["uv", "pip", "install", "--python", sys.executable], []
    is_active = not for_any_shell and shutil.which("pip") == str(Path(sys.executable).with_name("pip"))
    return ["pip", "install"] if is_active else [sys.executable, "-m", "pip", "install"], []


def _origin() -> dict[str, Any] | None:
    """What ``direct_url.json`` has. Empty: an index. None: OuroDB isn't installed, or its source is gone."""
    # A node's start shouldn't wait for this import.
    from importlib.metadata import distributions

    # A build leaves metadata among the sources, too.
    installed = next((one for one in distributions(name=NAME) if one.read_text("INSTALLER")), None)
    if installed is None:
        return None
    try:
        origin: dict[str, Any] = json.loads(installed.read_text("direct_url.json") or "{}")
        path = _local_path(origin)
        return origin if path is None or path.exists() else None
    except ValueError, OSError:
        return None


def _local_path(origin: dict[str, Any]) -> Path | None:
    url = urlsplit(origin.get("url", ""))
    return Path(unquote(url.path)) if url.scheme == "file" else None


def _requirement(origin: dict[str, Any], brackets: str, *, may_link: bool) -> list[str]:
    if not origin:
        return [f"{NAME}{brackets}=={__version__}"]
    url, inner = origin["url"], origin.get("subdirectory", "")
    if checkout := origin.get("vcs_info"):
        # A branch may have moved on to another release. Debian 12's pip takes no such URL without a host.
        url = url.replace("file:///", "file://localhost/")
        url = f"{checkout['vcs']}+{url}@{checkout['commit_id']}"
    elif (path := _local_path(origin)) and (path.is_dir() or not inner):
        is_linked = may_link and origin.get("dir_info", {}).get("editable")
        return [*(["-e"] if is_linked else []), f"{path / inner}{brackets}"]
    return [f"{NAME}{brackets} @ {url}{f'#subdirectory={inner}' if inner else ''}"]
