"""Builds the command that starts a node whose data folder was restored from a snapshot.

The command repeats the node's options from the snapshot's manifest: without its addresses, TLS settings and cluster
secret it wouldn't be the same node. A snapshot never contains the secret, only the path of its file.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from ourodb.client.local.ring import how_to_start, ring_around
from ourodb.config import OPTIONS

NOT_REPEATED: Final = ("data", "replace", "take_back", "force", "founder", "host_id", "num_tokens")
"""Options about the former folder, or about joining."""


def how_to_restart(facts: Mapping[str, Any], data: Path) -> tuple[str, list[str]]:
    """The command, and sentences about what the operator has to add to it.

    Args:
        facts: of the manifest.
        data: the restored folder.
    """
    if (ring := ring_around(data)) is not None:
        return how_to_start(ring), []
    remarks = []
    options = _options(facts)
    count = len(facts.get("members", ()))
    secret = facts.get("secret_file")
    if count > 1:
        is_there = bool(secret) and Path(str(secret)).exists()
        options["secret"] = f"@{secret if is_there else 'FILE'}"
        if not is_there:
            remarks.append(
                f"It is one of {count} nodes: FILE has their secret. If that is lost, give all the same new one."
            )
    if "options" not in facts:
        remarks.append(
            "Add the addresses and other options with which it ran: this snapshot doesn't have them."
        )
    words = [word for name, value in options.items() for word in (f"--{name.replace('_', '-')}", value)]
    return shlex.join(["ouro", "serve", "--data", str(data), *words]), remarks


def _options(facts: Mapping[str, Any]) -> dict[str, str]:
    """Return the manifest's options that this version knows; an older manifest has only the cluster's name."""
    noted = {"cluster_name": facts.get("cluster_name", ""), **facts.get("options", {})}
    # A node adds its own addresses to these.
    own = (noted.get("listen", OPTIONS["listen"].default), noted.get("advertise"))
    noted["admin_host_name"] = ",".join(
        name for name in str(noted.get("admin_host_name", "")).split(",") if name not in own
    )
    return {
        name: str(noted[name])
        for name, option in OPTIONS.items()
        if name not in NOT_REPEATED and noted.get(name, "") not in ("", option.default)
    }
