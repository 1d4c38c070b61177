"""The options ``leaders`` and ``spans`` from CQL to the map of ranges, and the sizes of nodes.

If these failed, rows would lie or be led far from their users, or a small machine would do the work of a large one.
"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs
from tests.cluster.metadata.changes import (
    founded,
    grown,
    moved,
    newcomer,
    refused,
    schema_change,
    table,
    with_leaders,
)

from ourodb.backup.plan.locations import data_centers, placed_here
from ourodb.base import limits
from ourodb.cluster.gossip.features import RELEASE_3, RELEASE_4
from ourodb.cluster.metadata.commands import (
    AddMember,
    AllKnow,
    Heal,
    LeadRange,
    Leave,
    PlaceRanges,
    Rebalance,
    SplitRange,
)
from ourodb.cluster.metadata.ranges import missing_borders, move_of_copy
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema import cql_text
from ourodb.cql.schema.changes import Change, DropKeyspace
from ourodb.cql.schema.definitions import definition_of, keyspace_of
from ourodb.cql.syntax.parser import parse
from ourodb.cql.types import native_type
from ourodb.errors import InvalidRequest, RequestError
from ourodb.query.analysis.ddl_keyspaces import alter_keyspace, create_keyspace
from ourodb.server.admin.ranges import bounds_of

RING = "CREATE KEYSPACE app WITH replication = {'class': 'NetworkTopologyStrategy', 'eu': 2, 'us': 1}"
HASHED = f"{RING} AND consistency = 'global'"
ORDERED = f"{HASHED} AND sharding = {{'key': 'int'}}"
ALTER = "ALTER KEYSPACE app WITH"
PINS = (
    "leaders = ['eu'] AND spans = [{'from': 10, 'before': 20, 'replicas': {'us': 3}},"
    " {'before': -5, 'leaders': ['us']}]"
)
PINNED = [(None, "us eu eu"), ("-5", "eu eu us"), ("10", "us us us"), ("20", "eu eu us")]


def cluster(
    centers: str = "eu eu eu us us us asia", tokens: tuple[int, ...] = (), knows: int = RELEASE_4
) -> ClusterView:
    first, *others = (
        structs.replace(
            newcomer(index + 1, data_center=center, knows=knows), token_count=tokens[index] if tokens else 4
        )
        for index, center in enumerate(centers.split())
    )
    return grown(founded(first), *map(AddMember, others))


def change_of(view: ClusterView, text: str) -> Change:
    check = create_keyspace if text.startswith("CREATE") else alter_keyspace
    return check(parse(text), view.schema, data_centers(view))[0]


def after(view: ClusterView, *texts: str) -> ClusterView:
    for text in texts:
        view = grown(view, schema_change(change_of(view, text)))
        while borders := missing_borders(view):
            view = grown(view, SplitRange(*borders.popitem()))
        view = moved(view)
    return view


def layout(view: ClusterView) -> list[tuple[str | None, str]]:
    """Each range's first key, and the data centres of its leader and of its other replicas."""
    found = []
    for one in sorted(view.ranges.values(), key=lambda one: one.start):
        leader, *others = (view.members[node].data_center for node in one.nodes)
        found.append(
            (bounds_of(one, view.schema.keyspaces[one.keyspace])[0], " ".join([leader, *sorted(others)]))
        )
    return found


def at(key: int) -> bytes:
    return native_type("int").encode_ordered(key.to_bytes(4, "big", signed=True))


def test_the_example_of_the_manual() -> None:
    page = (Path(__file__).parents[3] / "docs/cql/sharding.md").read_text()
    view = after(cluster(), *re.findall(r"\w+ KEYSPACE members [^;]*", page))
    assert layout(view) == [(None, "us eu eu"), ("'A'", "eu eu eu"), ("'I'", "us eu us"), ("'S'", "us eu eu")]


def test_a_keyspace_begins_in_its_places_or_moves_there_and_back() -> None:
    view = cluster()
    assert layout(grown(view, schema_change(change_of(view, f"{ORDERED} AND {PINS}")))) == PINNED
    view = after(view, ORDERED, f"{ALTER} {PINS}")
    assert layout(view) == PINNED == layout(grown(view, Rebalance()))
    assert {place for _, place in layout(after(view, f"{ALTER} spans = []"))} == {"eu eu us"}


def test_the_nodes_of_the_preferred_place_share_the_leaders() -> None:
    view = after(cluster("eu eu us us"), f"{HASHED} AND leaders = ['us']", f"{ALTER} leaders = ['eu']")
    assert Counter(one.nodes[0] for one in view.ranges.values()) == {1: 2, 2: 2}


@pytest.mark.parametrize(
    ("type_", "key"),
    [("text", "'it''s'"), ("text", "''"), ("blob", "0x00"), ("date", "'2020-01-01'"), ("double", "-1.5")],
)
def test_describe_and_stored_forms_keep_the_options(type_: str, key: str) -> None:
    spans = f"[{{'from': {key}, 'replicas': {{'us': 2, 'eu': 0, 'asia': '1'}}, 'leaders': ['us', 'asia']}}]"
    view = after(
        cluster(), f"{HASHED} AND sharding = {{'key': '{type_}'}} AND leaders = ['us'] AND spans = {spans}"
    )
    keyspace = view.schema.keyspaces["app"]
    assert layout(view)[-1] == (key, "us asia us")
    assert after(cluster(), cql_text.create_keyspace(keyspace)).schema.keyspaces["app"] == keyspace
    assert keyspace_of(definition_of(keyspace)) == keyspace
    assert decode_view(encode_view(view)) == view


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("leaders = 'eu'", "give a list"),
        ("leaders = ?", "give a list"),
        ("leaders = [1]", "is a string"),
        ("leaders = ['EU']", "the cluster has 'asia', 'eu', 'us'"),
        ("leaders = ['eu', 'eu']", "twice"),
        ("leaders = ['asia']", "no replicas"),
        ("leaders = [] AND leaders = []", "Multiple definitions"),
        ("spans = {'from': 1}", "list of maps"),
        ("spans = [{}]", "list of maps"),
        ("spans = [{'to': 1}]", "Unknown option 'to'"),
        ("spans = [{'from': 1, 'from': 2}]", "twice"),
        ("spans = [{'from': 'A'}]", "is no int"),
        ("spans = [{'from': 1}]", "needs 'replicas', 'leaders' or both"),
        ("spans = [{'from': 1, 'before': 1}]", "has no keys"),
        ("spans = [{'replicas': 3}]", "for each data center"),
        ("spans = [{'replicas': {'eu': -1}}]", "whole number"),
        ("spans = [{'replicas': {'eu': 0}}]", "no node would hold"),
        ("spans = [{'replicas': {'mars': 1}}]", "Unknown data center 'mars'"),
        ("spans = [{'replicas': {'eu': 3}, 'leaders': ['us']}]", "no replicas"),
        ("spans = [{'from': 4, 'leaders': ['eu']}, {'before': 5, 'leaders': ['us']}]", "overlaps"),
    ],
)
def test_wrong_options_are_refused_with_the_cause(options: str, cause: str) -> None:
    empty = cluster("eu us asia")
    for view, text in ((empty, f"{ORDERED} AND"), (after(empty, ORDERED), ALTER)):
        with pytest.raises(RequestError, match=cause):
            change_of(view, f"{text} {options}")


@pytest.mark.parametrize(
    ("created", "options", "cause"),
    [
        (RING, "leaders = ['eu']", "consistency = 'global'"),
        (HASHED, PINS, "sharding by 'key'"),
        (f"{ORDERED} AND {PINS}", "replication = {'class': 'SimpleStrategy'}", "use NetworkTopologyStrategy"),
        (
            f"{ORDERED} AND {PINS}",
            "replication = {'class': 'NetworkTopologyStrategy', 'eu': 3}",
            "start to -5",
        ),
    ],
)
def test_options_must_fit_the_keyspace(created: str, options: str, cause: str) -> None:
    with pytest.raises(InvalidRequest, match=cause):
        after(cluster(), created, f"{ALTER} {options}")


def test_spans_and_their_ranges_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    view = after(cluster(), ORDERED)
    spans = [{"from": key, "before": key + 1, "leaders": ["us"]} for key in range(limits.SPANS_MAX + 1)]
    with pytest.raises(InvalidRequest, match="can have 256 spans"):
        change_of(view, f"{ALTER} spans = {spans}")
    command = schema_change(change_of(view, f"{ALTER} spans = {spans[1:]}"))
    monkeypatch.setattr(limits, "RANGES_MAX", 258)
    assert len(grown(view, command).schema.keyspaces["app"].borders) == 257
    monkeypatch.setattr(limits, "RANGES_MAX", 257)
    assert "would make it 258" in refused(view, command)


def test_spans_do_not_reach_a_namesake_with_other_keys() -> None:
    view = after(cluster(), ORDERED)
    late = schema_change(change_of(view, f"{ALTER} {PINS}"))
    assert "created anew" in refused(after(grown(view, schema_change(DropKeyspace("app"))), HASHED), late)


def test_an_old_log_refuses_the_options_below_their_level() -> None:
    view = after(cluster(knows=RELEASE_3), ORDERED)
    change = change_of(view, f"{ALTER} {PINS}")
    assert "upgrade" in refused(view, schema_change(change))
    assert layout(after(grown(view, AllKnow(RELEASE_4)), f"{ALTER} {PINS}")) == PINNED


def test_splits_joins_and_departures_stay_within_a_span() -> None:
    view = grown(after(cluster(), f"{ORDERED} AND {PINS}"), schema_change(table("t")), SplitRange(3, at(15)))
    wanted = [*PINNED[:3], ("15", "us us us"), PINNED[3]]
    departures = Leave(view.members[4].host_id), Heal((4,), is_asked=True)
    for departure in departures:
        assert "its span from 10 to 20 has 3 copies in us" in refused(view, departure)
    view = moved(grown(view, AddMember(newcomer(8, data_center="us", knows=RELEASE_4))))
    assert layout(view) == wanted
    for departure in departures:
        left = moved(grown(view, departure))
        assert layout(left) == wanted
        assert all(4 not in one.nodes for one in left.ranges.values())


def test_no_command_moves_a_range_against_its_rule() -> None:
    view = after(cluster(), f"{ORDERED} AND {PINS}")
    nodes = tuple(sorted(view.ranges[2].nodes, reverse=True))
    assert "prefers a leader in eu" in refused(view, LeadRange(2, nodes[0]))
    assert layout(grown(view, PlaceRanges(((2, nodes),)))) == PINNED
    with pytest.raises(InvalidRequest, match="wants it in the data center"):
        move_of_copy(view, 3, 4, 1)


@pytest.mark.parametrize(("level", "leaders"), [(RELEASE_3, {1, 2, 3}), (RELEASE_4, {1, 2})])
def test_without_a_preference_halves_are_led_where_the_whole_was(level: int, leaders: set[int]) -> None:
    view = grown(after(cluster("eu eu us", knows=level), ORDERED), LeadRange(1, 1))
    view = grown(view, *(SplitRange(1, at(key)) for key in (3, 2, 1)))
    assert {one.nodes[0] for one in view.ranges.values()} == leaders


@pytest.mark.parametrize("factor", [1, 3])
@pytest.mark.parametrize("history", ["created", "split", "joined", "many keyspaces"])
def test_replicas_and_leaders_follow_the_tokens(factor: int, history: str) -> None:
    tokens = (16, 16, 16, 8, 2, 2)
    view = cluster("dc1 " * (5 if history == "joined" else 6), tokens)
    bounds = () if history == "split" else tuple(map(at, range(59)))
    changes = [structs.replace(with_leaders("app", factor), by="key", key="int", bounds=bounds)]
    if history == "many keyspaces":
        changes = [with_leaders(f"app{number}", factor) for number in range(10)]
    for change in changes:
        view = moved(grown(view, schema_change(change)))
    if history == "joined":
        view = moved(grown(view, AddMember(structs.replace(newcomer(6, knows=RELEASE_4), token_count=2))))
    for key in range(59) if history == "split" else ():
        bound = at(key * 23 % 59)
        view = moved(
            grown(view, SplitRange(next(one.id for one in view.ranges.values() if one.has(bound)), bound))
        )
    held = Counter(node for one in view.ranges.values() for node in one.nodes)
    led = Counter(one.nodes[0] for one in view.ranges.values())
    assert tuple(held[node] / factor for node in view.members) == tokens
    assert tuple(led[node] for node in view.members) == pytest.approx(tokens, abs=1)


def test_a_restore_gives_a_place_up_only_if_the_operator_says_so() -> None:
    keyspace = after(cluster(), f"{ORDERED} AND {PINS}").schema.keyspaces["app"]
    assert placed_here(keyspace, None, cluster()) == (keyspace, [])
    europe = cluster("eu eu eu")
    placed, warnings = placed_here(keyspace, {"class": "NetworkTopologyStrategy", "eu": "3"}, europe)
    assert (placed.leaders, placed.spans, len(warnings)) == (("eu",), (), 2)
    with pytest.raises(
        InvalidRequest, match="from 10 to 20 has replicas in us, where this cluster has no nodes"
    ):
        placed_here(replace(keyspace, replication=placed.replication), None, europe)
