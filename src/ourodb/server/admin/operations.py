"""The admin API for operations on the whole ring: healing, rebalancing, the history of moves, users and view checks.

It serves commands such as ``ouro heal``, ``ouro rebalance`` and ``ouro operations``, and returns plain data.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any, Final

from ourodb.cluster.metadata.commands import ChangeAccess, Heal, PauseHealing, Rebalance
from ourodb.cluster.metadata.departure import replacements_in_the_way
from ourodb.cluster.metadata.healing import PAUSED, Prospect, plan
from ourodb.cluster.metadata.move_rules import pending_for
from ourodb.cluster.metadata.operations import Operation
from ourodb.cluster.metadata.ranges import evenly_led
from ourodb.cluster.topology.rebalancing import evened, unevenness
from ourodb.cql.auth.changes import AccessChange, AlterRole, CreateRole
from ourodb.cql.auth.model import Role
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.replication.ranges import removal
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import OnAnswer, carry_out, no_keyspace
from ourodb.server.admin.down_nodes import may_be_cut_off
from ourodb.server.admin.status import moves_report
from ourodb.storage.indexes.verifier import Drift

RESUME: Final = "ouro heal --resume"


def heal(node: Member, asked: bodies.Healing, done: OnAnswer) -> None:
    """Pause healing, resume it, or remove the nodes that are down right now."""
    if [asked.pause, asked.resume, asked.now].count(True) != 1:
        raise InvalidRequest('exactly one of "pause", "resume" and "now" is required')
    if asked.now:
        _heal_now(node, done)
    else:
        carry_out(node, PauseHealing(not asked.resume), done, lambda _: done(healing_report(node)))


def _heal_now(node: Member, done: OnAnswer) -> None:
    view = node.view
    down = [id for id, member in view.members.items() if member.tokens and not node.peers.up.get(id)]
    found = plan(view, down, down, is_asked=True)
    answer = {
        "nodes": list(found.nodes),
        "obstacles": {str(id): obstacle for id, obstacle in found.obstacles.items()},
    }
    if found.nodes:
        carry_out(node, Heal(found.nodes, is_asked=True), done, lambda _: done(answer))
    else:
        done(answer)


def rebalance(node: Member, done: OnAnswer) -> None:
    """Give some members other tokens, if that makes the ring more even."""
    members = tuple(node.view.members.values())
    down = [member.id for member in members if member.tokens and not node.peers.up.get(member.id)]
    if down:
        raise InvalidRequest(
            f"node {down[0]} is down: all must be up, since any may get ranges of others; start it, or remove it"
        )
    tokens = evened(members)
    answer = {"nodes": list(tokens), "ratio": unevenness(members)}
    if tokens or evenly_led(node.view) is not node.view:
        carry_out(node, Rebalance(), done, lambda _: done(answer))
    else:
        done(answer)


def remove(node: Member, asked: bodies.Removal, done: OnAnswer, *, is_dead: bool = True) -> None:
    """Remove dead nodes or decommission live ones, by default this node; responds once the metadata log has decided.

    ``awaits`` names other nodes that are down and block it; ``losses`` says what keyspaces with leaders may have lost;
    ``cancelled`` names the newcomers of a replacement that had to be cancelled for it.
    """
    nodes = asked.numbers(node.peers.me)
    if not nodes:
        raise InvalidRequest("a node is named by its number; ouro status shows all")
    awaited: list[int] = []
    live = [id for id, is_up in node.peers.up.items() if is_up]
    cancelled = replacements_in_the_way(node.view, nodes, live, is_forced=bool(asked.force))

    def decided(outcome: object) -> None:
        answer = {"node": nodes[0], "nodes": nodes, "awaits": awaited, "losses": outcome}
        answer |= {"cancelled": cancelled} if cancelled else {}
        done(outcome if isinstance(outcome, OuroError) else answer)

    awaited.extend(node.send_away(*nodes, is_dead=is_dead, is_forced=bool(asked.force), done=decided))


def cancel(node: Member, asked: bodies.Removal, done: OnAnswer) -> None:
    """Take back what some members were to do, by default this node; responds once the metadata log has decided.

    ``newcomers`` leave the cluster again, and ``staying`` were to leave it.
    """
    view, nodes = node.view, asked.numbers(node.peers.me)
    if not nodes:
        raise InvalidRequest("a node is named by its number; ouro status shows all")
    concerned = sorted({id for wish in pending_for(view, nodes) for id in (wish.node, wish.replaces) if id})
    answer = {
        "newcomers": [id for id in concerned if not view.members[id].tokens],
        "staying": [id for id in concerned if view.members[id].tokens],
    }
    removal.cancel(
        node.metadata, nodes, lambda outcome: done(outcome if isinstance(outcome, OuroError) else answer)
    )


def recover(node: Member, asked: bodies.Recovery) -> dict[str, Any]:
    """Abandon a majority of voters that is lost for good, and make this node the only voter.

    Raises:
        InvalidRequest: there is nothing to recover, the operator hasn't confirmed, or another node knows more.
    """
    view = node.view
    lost = [voter for voter in view.voters if not node.peers.up.get(voter)]
    if not asked.confirm:
        raise InvalidRequest(
            f"of the voters {list(view.voters)} these are down: {lost}. If they come back, start them and nothing"
            " is lost. If they are lost for good, changes of schema and members that only they had are lost with"
            f" them: what this node knows, up to epoch {view.epoch}, will count. They must never be started again"
            " with their data. Confirm to go on"
        )
    node.metadata.recover_majority()
    return {"epoch": node.metadata.epoch, "voters": list(node.metadata.voters)}


def add_user(node: Member, asked: bodies.User, done: OnAnswer) -> None:
    """Create a superuser, or make an existing role one with a new password."""
    name, password = asked.name, asked.password
    if not name or not password:
        raise InvalidRequest('a user has a "name" and a "password"')

    def hashed(kept: str) -> None:
        is_new = name not in node.view.access.roles
        change: AccessChange = CreateRole(Role(name, is_superuser=True, can_login=True, password=kept))
        if not is_new:
            change = AlterRole(name, is_superuser=True, can_login=True, password=kept)
        carry_out(node, ChangeAccess(change), done, lambda _: done({"name": name, "is_new": is_new}))

    node.processor.logins.hash(password, hashed)


def healing_report(node: Member) -> dict[str, Any]:
    """Return, for each member that is down, when it will be healed or what prevents that."""
    found = node.metadata.prospects()
    return {
        "is_paused": node.view.is_healing_paused,
        "heal_after_s": node.config.heal_after,
        "nodes": [
            {
                "node": prospect.node,
                "down_s": prospect.down_ms // 1000,
                "due_s": None if prospect.due_ms is None else -(-prospect.due_ms // 1000),
                "is_under_way": prospect.is_under_way,
                "obstacle": prospect.obstacle or None,
                "text": _format_prospect(node, prospect),
            }
            for prospect in found
        ],
    }


def _format_prospect(node: Member, prospect: Prospect) -> str:
    """Describe a down member's prospect of healing in one sentence."""
    member = node.view.members[prospect.node]
    seconds = f"{prospect.down_ms // 1000:,}"
    who = f"node {prospect.node} at {member.peer[0]} has been down for {seconds} s"
    if may_be_cut_off(node):
        return f"this node hasn't reached node {prospect.node} at {member.peer[0]} for {seconds} s"
    if successors := [wish.node for wish in pending_for(node.view, [prospect.node]) if wish.replaces]:
        successor = node.view.members[successors[0]]
        state = (
            "is replacing it" if node.peers.up.get(successor.id) else "was to replace it, but is down, too"
        )
        return f"{who}; machine {successor.host} {state}"
    if prospect.is_under_way:
        return f"{who}; its ranges are getting new replicas"
    if prospect.obstacle:
        how = f" ({RESUME})" if prospect.obstacle == PAUSED else ""
        return f"{who}, and isn't healed: {prospect.obstacle}{how}"
    if prospect.due_ms is None:
        return f"{who}, and isn't healed: this node waits for ever (--heal-after 0); ouro heal --now"
    if prospect.due_ms:
        return f"{who}; its ranges get new replicas in {-(-prospect.due_ms // 1000):,} s"
    if node.view.is_taken_for_dead(prospect.node):
        return f"{who}; its ranges get new replicas now"
    return f"{who}; its ranges get new replicas as soon as most voters take it for dead"


def operations_report(node: Member) -> dict[str, Any]:
    """Return the running move with its progress, the waiting moves, and the finished ones, newest first."""
    moves = moves_report(node)
    now_ms = node.ports.clock.wall_us() // 1000
    ended = [operation for operation in node.view.operations if operation.is_over]
    return {
        "under_way": [
            _under_way(operation, moves["move"], now_ms)
            for operation in node.view.operations
            if not operation.is_over and moves["move"] is not None
        ],
        "waiting": moves["wishes"],
        "ended": [
            {
                **_named(operation),
                "ended_ms": operation.ended_ms or None,
                "is_done": operation.is_done,
                "reason": operation.reason or None,
                **_missing(operation if node.view.has_user_tables else None),
                "rows": operation.rows,
                "bytes": operation.bytes,
            }
            for operation in reversed(ended)
        ],
    }


def _named(operation: Operation) -> dict[str, Any]:
    return {
        "id": operation.move,
        "kind": operation.kind,
        "nodes": list(operation.nodes),
        "keyspace": operation.keyspace or None,
        "began_ms": operation.began_ms or None,
    }


def _missing(operation: Operation | None) -> dict[str, Any]:
    """Return the removed nodes that haven't handed over their writes, with a warning."""
    missing = () if operation is None else operation.missing
    if not missing:
        return {"missing": [], "warning": None}
    names, is_one = ", ".join(map(str, missing)), len(missing) == 1
    return {
        "missing": list(missing),
        "warning": f"writes that only node{'' if is_one else 's'} {names} acknowledged may be lost: start"
        f" {'it' if is_one else 'them'} with {'its' if is_one else 'their'} data once more, if there are any left, and"
        " others get them",
    }


def _under_way(operation: Operation, move: Mapping[str, Any], now_ms: int) -> dict[str, Any]:
    copying = move["copying"].values()
    ranges, ranges_done, rows, bytes_ = (
        sum(one[name] for one in copying) for name in ("ranges", "ranges_done", "rows", "bytes")
    )
    seconds = max(0.0, (now_ms - operation.began_ms) / 1000) if operation.began_ms else None
    is_copying = move["stage"] == "copying"
    rate = bytes_ / seconds if seconds and is_copying else None
    # The slowest node decides.
    shares = [one["bytes_left"] / one["bytes"] for one in copying if one["bytes_left"] and one["bytes"]]
    if not shares and ranges_done:
        # No node has told the bytes that it has left.
        shares = [(ranges - ranges_done) / ranges_done]
    left_s = seconds * max(shares) if seconds and is_copying and shares else None
    return {
        **_named(operation),
        "stage": move["stage"],
        "ranges": ranges,
        "ranges_done": ranges_done,
        "rows": rows,
        "bytes": bytes_,
        "seconds": seconds,
        "bytes_per_s": rate,
        "left_s": left_s,
        "waits": next((one["waits"] for one in copying if one["waits"] and not one["is_over"]), None),
    }


def verify_views(node: Member, asked: bodies.Scope, done: OnAnswer) -> None:
    """Check this node's view and index entries against its rows, and repair them."""
    schema = node.view.schema
    keyspace, name = asked.keyspace, asked.table
    if keyspace is not None and keyspace not in schema.keyspaces:
        raise no_keyspace(keyspace, schema.keyspaces)
    tables = [
        table
        for table in schema.stored_tables()
        if table.indexed_by
        and keyspace in (None, table.keyspace)
        and (name in (None, table.name) or name in table.views or name in table.indexes)
    ]
    if name is not None and not tables:
        raise InvalidRequest(f"there is no table {keyspace}.{name} with views or indexes")

    def answer(drifts: list[Drift] | OuroError) -> None:
        if isinstance(drifts, OuroError):
            done(drifts)
            return
        found = [
            {"table": f"{table.keyspace}.{table.name}", **asdict(drift)}
            for table, drift in zip(tables, drifts, strict=True)
        ]
        done({"tables": found})

    node.processor.index_builds.verify(tables, answer)
