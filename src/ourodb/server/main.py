"""What ``ouro serve`` runs: prepares the process, and keeps a ``Daemon`` running until SIGTERM or SIGINT."""

from __future__ import annotations

import asyncio
import gc
import ipaddress
import os
import signal
import socket
import sys
from dataclasses import replace
from functools import partial

import structlog
import uvloop

from ourodb import __version__, is_compiled
from ourodb.base.installer import compiling_advice
from ourodb.base.machine import raise_file_limit
from ourodb.base.observe.log import configure_logging
from ourodb.config import HOST_NAME, Config
from ourodb.errors import ConfigurationProblem
from ourodb.server.daemon import Daemon
from ourodb.server.memory import SHARES
from ourodb.server.net.garbage import ALLOCATIONS, NEVER, YOUNG_COLLECTIONS, Garbage
from ourodb.server.net.heap import keep_large_blocks_apart, share_one_arena
from ourodb.server.net.names import resolved

log = structlog.get_logger()

SWITCH_INTERVAL_S = 0.0005
"""How soon the fsync thread gets the GIL back from a busy event loop."""


def run(config: Config) -> int:
    """Run a node until SIGTERM or SIGINT; returns the exit code.

    Raises:
        ConfigurationProblem, StoreError: it can't start as it was asked to.
    """
    configure_logging(config.log_level, config.log_format)
    called = [host for host in (config.listen, config.advertise) if HOST_NAME.fullmatch(host)]
    config = replace(
        config,
        listen=resolved(config.listen, "--listen"),
        advertise=resolved(config.advertise, "--advertise") if config.advertise else "",
        host_id=config.host_id or socket.gethostname(),
        admin_host_name=",".join([*config.admin_host_names, *called]),
    )
    if ipaddress.ip_address(config.advertise or config.listen).is_unspecified:
        raise ConfigurationProblem(
            f"--listen {config.listen} is every address of this machine; say with --advertise at which of them others"
            " reach it"
        )
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    raise_file_limit()
    keep_large_blocks_apart()
    share_one_arena()
    # A node trusts only --tls-ca. Importing aiohttp would load all of the system's authorities, twice, for its client.
    os.environ["SSL_CERT_FILE"] = os.devnull
    return uvloop.run(_serve(config))


async def _serve(config: Config) -> int:
    loop = asyncio.get_running_loop()
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopped.set)
    daemon = Daemon(config, loop)
    waiting = asyncio.ensure_future(stopped.wait())
    # Replicas run before the node is ready. A scan of thousands of them would hold up their ranges.
    gc.collect()
    gc.set_threshold(ALLOCATIONS, YOUNG_COLLECTIONS, NEVER)
    try:
        starting = asyncio.ensure_future(daemon.start())
        await asyncio.wait((starting, waiting), return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            starting.cancel()
            return 0
        starting.result()
        compiler = daemon.member.processor.compiler
        garbage = Garbage(
            daemon.scheduler,
            lambda: len(daemon.member.slicer) > 0,
            partial(getattr, compiler, "planned"),
            lambda: sum(replica.locks.row_count for replica in daemon.member.range_store.replicas.values()),
        )
        gc.freeze()
        garbage.start()
        daemon.passes.add_flusher(garbage.end_pass)
        sys.stdout.write(
            f"OuroDB {__version__} ready: CQL on {config.listen}:{daemon.cql_port},"
            f" peers on {config.listen}:{daemon.peer_port}, admin on {config.listen}:{daemon.admin_port},"
            f" data in {config.data_path.resolve()}\n"
        )
        sys.stdout.flush()
        if daemon.member.identity.asked == "" and not is_compiled():
            # The node has served no client before. Scripts may take the first line for the ready one.
            log.info(compiling_advice())
        log.info("memory", **{name: getattr(daemon.config, name) for name in (*SHARES, "joins_mb")})
        if config.postgres:
            daemon.start_postgres()
        else:
            daemon.offer_gateway()
        daemon.start_admin().add_done_callback(lambda _: daemon.heap.trim())
        await asyncio.wait((waiting, daemon.ended), return_when=asyncio.FIRST_COMPLETED)
        if daemon.ended.done():
            daemon.ended.result()
    finally:
        waiting.cancel()
        await daemon.stop()
    return 0
