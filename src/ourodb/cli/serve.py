"""``ouro serve``: runs one node in the foreground, or one for each core (``core_count``).

The options are those of ``Config``, read with the standard library's parser, which costs a serving node neither time
nor memory. Exit codes: 0 after SIGTERM or SIGINT, 2 if the node can't start as configured, 3 if its cluster has removed
it, 1 if it stopped by itself.
"""

from __future__ import annotations

import argparse
import gc
import os
import shlex
import sys
from argparse import SUPPRESS
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from importlib import import_module
from typing import Any, NoReturn

from ourodb.base.children import RUN_MODULE
from ourodb.cli import rejoin
from ourodb.cli.core_count import counted
from ourodb.cli.output import folding, say
from ourodb.client.local import layout
from ourodb.client.local.layout import LayoutError, holds_store, is_there
from ourodb.client.local.process import CANT_START, WAS_REMOVED
from ourodb.config import OPTIONS, Config, load
from ourodb.errors import (
    AddressOfDeadMember,
    ConfigurationProblem,
    HandedOver,
    NodeRemoved,
    PortTaken,
    StoreError,
    YetToHandOver,
)


class _Parser(argparse.ArgumentParser):
    """Leaves it to its caller to report a usage error."""

    def error(self, message: str) -> NoReturn:
        raise ConfigurationProblem(message)


def parser() -> argparse.ArgumentParser:
    """The parser of ``ouro serve``; it raises ConfigurationProblem."""
    result = _Parser(
        prog="ouro serve",
        usage="%(prog)s [OPTION]...",
        description="Start a node and run it in the foreground.",
        epilog="Every option can also be set by an environment variable (--cql-port: OURO_CQL_PORT) or in the"
        " --config file.",
    )
    result.add_argument("--config", metavar="FILE", help="TOML file with any of these options.")
    for name, option in OPTIONS.items():
        result.add_argument(
            f"--{name.replace('_', '-')}",
            metavar="|".join(option.metadata["choices"]) or ("N" if option.type == "int" else "TEXT"),
            nargs=None if option.metadata["alone"] is None else "?",
            const=option.metadata["alone"],
            help=SUPPRESS
            if option.metadata["hidden"]
            else f"{option.metadata['help']} (default: {shown_default(name)})".replace("%", "%%"),
        )
    return result


def shown_default(name: str) -> str:
    """Describe an option's default, for the help and the manual."""
    option = OPTIONS[name]
    if name == "cores":
        return "all, or 1"
    if option.default == 0 and option.metadata["least"]:
        return "follows --memory-mb"
    return str(option.default) or "none"


def serve(arguments: Sequence[str]) -> int:
    """Run a node until it is told to stop; returns the exit code."""
    try:
        parsed = vars(parser().parse_args(arguments))
    except ConfigurationProblem as problem:
        say(f"ouro serve: {problem}; ouro serve --help shows all options", sys.stderr)
        return CANT_START
    file = parsed.pop("config")
    try:
        config = load(parsed, os.environ, file, _configured)
        # A program reads logs in JSON, a line at a time, even from a container's terminal.
        errors = folding(sys.stderr) if config.log_format == "text" else sys.stderr
        with redirect_stdout(folding(sys.stdout)), redirect_stderr(errors):
            if config.cores > 1 or _has_cores(config):
                if config.rejoin != "off":
                    raise ConfigurationProblem(f"--rejoin is for a node of one process, not {config.cores}")
                from ourodb.cli.cores import run as run_cores

                return run_cores(config, parsed, file)
            _check_folder(config)
            _load_log()
            return _run(config, arguments)
    except AddressOfDeadMember as problem:
        say(f"ouro serve: {rejoin.advice(problem, arguments)}", sys.stderr)
        return CANT_START
    except PortTaken as problem:
        from ourodb.client.local.ring import ring_that_listens

        ring = ring_that_listens(problem.address, problem.port)
        say(f"ouro serve: {problem}" + (f". It belongs to {ring}" if ring else ""), sys.stderr)
        return CANT_START
    except (ConfigurationProblem, LayoutError, StoreError) as problem:
        say(f"ouro serve: {problem}", sys.stderr)
        return WAS_REMOVED if isinstance(problem, NodeRemoved) else CANT_START


def _configured(**options: Any) -> Config:
    """Return the configuration with these options, unless it would found a cluster that nobody has asked for."""
    config = counted(**options)
    folder = config.data_path
    would_found = not config.join and not holds_store(folder) and not is_there(folder)
    is_trial = not options.keys() & {"listen", "advertise", "core_addresses"}
    may_found = is_trial or config.founder == "on" or (folder / layout.FOUNDER).exists()
    # Other files may be those of a damaged store, which the node reports when it opens that.
    if would_found and not may_found and not any(folder.glob("**/MANIFEST-*")):
        raise ConfigurationProblem(
            f"{folder} has no data, and this node has no --join. If it had data, mount its disk, or let it join its"
            f" cluster again with --join. For a new cluster, first run: ouro init --data {shlex.quote(str(folder))}"
        )
    return config


def _run(config: Config, arguments: Sequence[str]) -> int:
    """Run one node, and handle its removal from the cluster. Raises as ``daemon.run``."""
    from ourodb.server.main import run

    # The collection at the end of the node's start needn't scan the modules.
    gc.freeze()
    rejoin.finish_emptying(config.data_path)
    rejoins = config.rejoin != "off" and bool(config.join)
    if second := rejoin.leave_second_cluster(config.data_path, rejoins=rejoins):
        say(f"ouro serve: this node had founded a second cluster, whose files stay in {second}", sys.stderr)
    try:
        return run(config)
    except YetToHandOver as problem:
        stays_out = problem.has_left and config.rejoin == "on"
        _start_anew(str(problem), [*arguments, "--rejoin=later"] if stays_out else arguments)
    except HandedOver as end:
        if config.rejoin == "later":
            rejoin.wait_until_stopped()
        if not rejoins:
            raise
        kept = "" if end.is_copied else f"; what it had stays in {rejoin.keep(config.data_path)}"
        rejoin.empty(config.data_path)
        _start_anew(
            f"this node was removed from its cluster, and joins afresh with an empty store{kept}", arguments
        )


def _start_anew(reason: str, arguments: Sequence[str]) -> NoReturn:
    """Re-execute this process, so that it keeps its id but none of its memory."""
    say(f"ouro serve: {reason}", sys.stderr)
    os.execv(sys.executable, [*RUN_MODULE, "ourodb.cli", "serve", *arguments])


def _load_log() -> None:
    """Import structlog, and not what it would load for tracebacks in colour, which nodes don't print.

    That takes a fifth of a node's start, and 4 MiB.
    """
    if "rich" in sys.modules:
        return
    # So Python says that there is no such module.
    sys.modules["rich"] = None  # type: ignore[assignment]
    try:
        import_module("structlog")
    finally:
        del sys.modules["rich"]


def _has_cores(config: Config) -> bool:
    """Whether the data folder is that of several processes, of which all but one may have left."""
    return is_there(config.data_path) and layout.load(config.data_path).is_of_cores


def _check_folder(config: Config) -> None:
    """Raise ConfigurationProblem if the data folder holds a ring, into which one node's data must not go."""
    if is_there(config.data_path):
        raise ConfigurationProblem(
            f"{config.data_path} holds several nodes: start them with `ouro up`, as before"
        )
    cores = [folder for folder in config.data_path.glob("core*") if holds_store(folder)]
    if cores and not holds_store(config.data_path):
        raise ConfigurationProblem(
            f"{config.data_path} holds the stores of several cores, but no record of their number:"
            " start them with `ouro serve --cores N --secret @FILE`"
        )
