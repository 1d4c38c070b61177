"""Answers ``/tables``, ``/ranges``, ``/overview``, ``/slow`` and ``/hot-rows``, with PostgreSQL's part of each.

That part comes from other nodes, so each wait for it is bounded, and the report goes out without what is late.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.hot_spots import HotSpots, awaited_rows, rising_spaces
from ourodb.postgres.range_keys import RangeKeys
from ourodb.postgres.relations import Relations
from ourodb.postgres.status import SERVING
from ourodb.replication.calls import Calls
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import no_table
from ourodb.server.admin.compiling import CompilingAdvice
from ourodb.server.admin.overview import Overview, distinct_slow
from ourodb.server.admin.ranges import ranges_report
from ourodb.server.admin.sessions import Sessions
from ourodb.server.admin.tables import Tables
from ourodb.server.admin.vitals import vitals_of
from ourodb.server.net.admin import answered

ACTIVITY: Final = "postgres_activity"
"""The call that returns a node's ``rates``, ``cpu``, ``slow`` statements, and hot ``tables`` and ``rows``.

It also has the spaces whose keys are ``rising``.
"""
COMPILING: Final = "compiling_advice"
"""The call that returns a node's ``CompilingAdvice``."""

Report = dict[str, Any]


class Reports:
    def __init__(
        self,
        node: Member,
        calls: Calls,
        overview: Overview,
        tables: Tables,
        activity: Activity,
        compiling: CompilingAdvice,
    ) -> None:
        self._node = node
        self._calls = calls
        self._overview = overview
        self._tables = tables
        self._activity = activity
        self._relations = Relations(node)
        self._names = Relations(node, weighs=False)
        self._hot = HotSpots(node, self._names)
        self.sessions = Sessions(node, calls, activity)
        self.range_keys = RangeKeys(node, self._names)
        calls.serve(ACTIVITY, type(None), self._own_activity)
        calls.serve(COMPILING, type(None), lambda _: compiling.report())

    def slow(self) -> Report:
        self._activity.refresh()
        return {"statements": list(self._node.processor.journal.slow)[::-1]}

    async def tables(self, asked: bodies.Scope) -> Report:
        """The keyspace may also be a database of PostgreSQL, and its table a schema, a table, or both."""
        node, name = self._node, asked.keyspace
        keyspaces = node.view.schema.keyspaces
        if POSTGRES_KEYSPACE not in keyspaces:
            return await answered(self._tables.report, asked)
        is_of_cql = name in keyspaces and name != POSTGRES_KEYSPACE and name not in self._relations.databases
        seconds_max = limits.POSTGRES_PAGE_SECONDS_MAX if is_of_cql else limits.RELATIONS_TABLES_SECONDS_MAX
        problem = await self._relations.refresh(seconds_max)
        relations = self._relations.report()
        if name not in (None, POSTGRES_KEYSPACE):
            if name not in self._relations.databases:
                return await answered(self._tables.report, asked)
            of_database = [one for one in relations if one["database"] == name]
            relations = [one for one in of_database if asked.table in (None, *_names_of(one))]
            if asked.table is not None and not relations and name not in keyspaces:
                raise no_table(name, asked.table, {one["table"] for one in of_database})
        report: Report = {"node": node.peers.me, "nodes": len(node.view.members), "tables": []}
        if name is None or (
            name in keyspaces and (not relations or asked.table in (None, *keyspaces[name].tables))
        ):
            report = await answered(self._tables.report, asked)
        return report | {"relations": relations, "relations_problem": problem}

    async def old_tables(self) -> Report:
        """PostgreSQL's indexes and large objects that would gain by a newer format. ``/status`` waits for no range.

        No table needs a conversion, since its rows take the newest format as they are written.
        """
        problem = None
        if POSTGRES_KEYSPACE in self._node.view.schema.keyspaces:
            problem = await self._names.refresh(limits.POSTGRES_PAGE_SECONDS_MAX)
        old: Report = {"indexes": [], "unordered": []}
        for one in sorted(self._names.by_space().values(), key=lambda one: (*one[:2], one.table)):
            names = {"database": one.database, "schema": one.schema, "name": one.name}
            if one.unused:
                old["indexes"].append({**names, **one.unused._asdict()})
            elif one.ordering_statement:
                old["unordered"].append({**names, "statement": one.ordering_statement})
        large_objects = [{"database": name} for name in self._names.with_old_objects]
        return {**old, "large_objects": large_objects, "problem": problem}

    async def ranges(self, asked: bodies.Ranges) -> Report:
        report: Report = await answered(ranges_report, self._node, asked)
        if asked.relations and POSTGRES_KEYSPACE in report["keyspaces"]:
            report["relations_problem"] = await self._relations.refresh(limits.RELATIONS_RANGES_SECONDS_MAX)
            parts = self._relations.by_range()
            for one in report["ranges"]:
                if one["keyspace"] == POSTGRES_KEYSPACE:
                    one["relations"] = parts.get(one["id"], [])
                    # A replica's own estimate misses most rows that aren't in data files yet.
                    for field in ("keys", "bytes"):
                        if one[field] is not None:
                            one[field] = max(one[field], sum(part[field] or 0 for part in one["relations"]))
        if asked.values and POSTGRES_KEYSPACE in report["keyspaces"] and await self.range_keys.are_public():
            report |= await self.range_keys.report()
        return report

    async def overview(self, asked: bodies.Extras) -> Report:
        self._activity.refresh()
        node, report = self._node, self._overview.report(asked)
        if postgres := report.get("postgres"):
            serving = [one["id"] for one in postgres["candidates"] if one["state"] == SERVING]
            activities = await self._activities() if serving else {}
            postgres |= await self._hot.report(activities)
            postgres["cpu"] = [
                {"node": id, **activities[id]["cpu"]}
                for id in sorted(activities)
                if activities[id].get("cpu")
            ]
            activities = {id: activities[id] for id in serving if id in activities}
            postgres["servers"] = [{"node": id, **activities[id]["rates"]} for id in sorted(activities)]
            if asked.keyspaces:
                others = [one for id in activities if id != node.peers.me for one in activities[id]["slow"]]
                report["slow"] = sorted(report["slow"] + others, key=lambda one: -one["time_us"])
        if asked.keyspaces and POSTGRES_KEYSPACE in node.view.schema.keyspaces:
            report["relations_problem"] = await self._relations.refresh(limits.POSTGRES_PAGE_SECONDS_MAX)
            relations = self._relations.report()
            report |= {
                "relations": relations[: limits.RELATIONS_ON_PAGE_MAX],
                "relation_count": len(relations),
            }
        return report

    async def hot_rows(self) -> Report:
        return await self._hot.with_keys(await self._activities())

    async def uncompiled(self) -> Report:
        """Return how busy each uncompiled node is, and the command that compiles it."""
        node = self._node
        ids = [
            id for id in node.view.members if vitals_of(node.gossip.states.get(id))["is_compiled"] is False
        ]
        reports = await self._ask_all(ids, COMPILING)
        return {"nodes": [{"node": id, **reports[id]} for id in sorted(reports)]}

    async def _activities(self) -> dict[NodeId, Report]:
        """Also a node without a server may lead rows."""
        return await self._ask_all(list(self._node.view.members), ACTIVITY)

    async def _ask_all(self, ids: list[NodeId], call: str) -> dict[NodeId, Report]:
        """Return the answers of the nodes that are up."""
        node = self._node
        up = [id for id in ids if node.peers.up.get(id)]
        node.ports.arm()
        answers = zip(up, await asyncio.gather(*(self._ask(id, call) for id in up)), strict=True)
        return {id: answer for id, answer in answers if answer}

    async def _ask(self, id: NodeId, call: str) -> Report:
        """Empty if the node doesn't answer soon."""
        with suppress(OuroError, TimeoutError):
            async with asyncio.timeout(limits.POSTGRES_PAGE_SECONDS_MAX):
                report: Report = await answered(self._calls.ask, id, call, None, dict)
                return report
        return {}

    def _own_activity(self, _: None) -> Report:
        rates = self._activity.rates()
        return {
            "rates": rates,
            "cpu": self._activity.cpu.poll(),
            "tables": self._activity.hottest_tables(),
            "rows": awaited_rows(self._node),
            "rising": rising_spaces(self._node),
            "slow": distinct_slow([one for one in self._node.processor.journal.slow if "database" in one]),
        }


def _names_of(relation: Report) -> tuple[str, ...]:
    schema, table, name = relation["schema"], relation["table"], relation["name"]
    return schema, table, name, f"{schema}.{table}", f"{schema}.{name}"
