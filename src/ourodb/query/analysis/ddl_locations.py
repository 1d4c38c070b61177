"""Checks the keyspace options ``leaders`` and ``spans``, which say in which data centres rows are led and kept."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema.keyspaces import centers_with_replicas
from ourodb.cql.schema.model import KEY, NETWORK_TOPOLOGY, Replication, Sharding, Span
from ourodb.cql.schema.properties import parse_integer
from ourodb.cql.syntax import ast
from ourodb.cql.types import CqlType, native_type
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.ddl_sharding import key_value

LEADERS: Final = "leaders"
SPANS: Final = "spans"

_OPTIONS: Final = ("from", "before", "replicas", LEADERS)
_EXAMPLE: Final = "[{'from': 'A', 'before': 'I', 'replicas': {'eu': 2, 'us': 1}, 'leaders': ['eu']}]"


def leaders_of(term: ast.Selectable, datacenters: Mapping[str, int]) -> tuple[str, ...]:
    """The data centres that a ``leaders`` option lists."""
    if not isinstance(term, ast.ListLiteral):
        raise InvalidRequest(f"Invalid {LEADERS} {term}: give a list of data centers, such as ['eu', 'us']")
    return _centers(term.elements, LEADERS, datacenters)


def spans_of(term: ast.Term, sharding: Sharding | None, datacenters: Mapping[str, int]) -> tuple[Span, ...]:
    """The spans that a ``spans`` option lists, in the order of their keys."""
    if not isinstance(term, ast.ListLiteral):
        raise InvalidRequest(f"Invalid {SPANS} {term}: give a list of maps, such as {_EXAMPLE}")
    if not term.elements:
        return ()
    type_ = native_type(sharding.key) if sharding is not None and sharding.by == KEY else None
    if type_ is None:
        raise InvalidRequest(
            f"Only a keyspace with sharding by '{KEY}' has {SPANS}, since a hash scatters neighbouring keys; create"
            " one with sharding = {'by': 'key', 'key': 'text'}, for example"
        )
    if len(term.elements) > limits.SPANS_MAX:
        raise InvalidRequest(f"A keyspace can have {limits.SPANS_MAX} {SPANS}, not {len(term.elements)}")
    spans = sorted((_span(one, type_, datacenters) for one in term.elements), key=lambda span: span.start)
    for one, following in pairwise(spans):
        if one.end is None or one.end > following.start:
            raise InvalidRequest(
                f"The span {one} overlaps the span {following}; a key can be in one span only"
            )
    return tuple(spans)


def check_leaders_have_replicas(
    replication: Replication, leaders: Sequence[str], spans: Sequence[Span]
) -> None:
    """Raise InvalidRequest if the keyspace or a span prefers a data centre in which it has no replicas."""
    owners = [(f"the span {span}", span.replication or replication, span.leaders) for span in spans]
    for owner, own, centers in [("the keyspace", replication, leaders), *owners]:
        for center in centers:
            if own.strategy != NETWORK_TOPOLOGY:
                raise InvalidRequest(
                    f"The {LEADERS} of {owner} need replicas in '{center}', and SimpleStrategy ignores data centers;"
                    " use NetworkTopologyStrategy"
                )
            if center not in centers_with_replicas(own):
                raise InvalidRequest(
                    f"The {LEADERS} of {owner} can't be in '{center}', where it would have no replicas; give it some"
                    f" there, or take '{center}' out of its {LEADERS}"
                )


def warnings_of_spans(spans: Sequence[Span], datacenters: Mapping[str, int]) -> list[str]:
    """Warn once for each data centre that has fewer nodes than a span has replicas there."""
    short = {
        center: f"The span {span} asks for {count} replicas in '{center}', which has nodes for {datacenters[center]}"
        for span in spans
        for center, count in span.replicas
        if count > datacenters[center]
    }
    return list(short.values())


def _span(term: ast.Selectable, type_: CqlType, datacenters: Mapping[str, int]) -> Span:
    if not isinstance(term, ast.MapLiteral):
        raise InvalidRequest(f"Invalid span {term}: {SPANS} is a list of maps, such as {_EXAMPLE}")
    options: dict[str, ast.Selectable] = {}
    for key, value in term.entries:
        name = key.text if isinstance(key, ast.Constant) else str(key)
        if name not in _OPTIONS:
            raise InvalidRequest(
                f"Unknown option '{name}' of a span; there are 'from', 'before', 'replicas' and 'leaders'"
            )
        if name in options:
            raise InvalidRequest(f"The option '{name}' of a span is given twice")
        options[name] = value
    (start, first), (end, before) = (_border(options.get(name), type_) for name in ("from", "before"))
    replicas = _replicas(options["replicas"], datacenters) if "replicas" in options else ()
    leaders = leaders_of(options[LEADERS], datacenters) if LEADERS in options else ()
    span = Span(start or b"", end, first, before, replicas, leaders)
    if end is not None and end <= span.start:
        raise InvalidRequest(f"The span {span} has no keys: 'before' must come after 'from'")
    if not replicas and not leaders:
        raise InvalidRequest(f"The span {span} needs 'replicas', 'leaders' or both")
    return span


def _border(term: ast.Selectable | None, type_: CqlType) -> tuple[bytes | None, str]:
    """A key's position and literal."""
    if term is None:
        return None, ""
    value = key_value(term, type_, f"The border {term} of a span")
    return type_.encode_ordered(value), type_.literal(value)


def _replicas(term: ast.Selectable, datacenters: Mapping[str, int]) -> tuple[tuple[str, int], ...]:
    if not isinstance(term, ast.MapLiteral):
        raise InvalidRequest(
            f"Invalid replicas {term} of a span: give a number for each data center, such as {{'eu': 2, 'us': 1}}"
        )
    centers = _centers([key for key, _ in term.entries], "the replicas of a span", datacenters)
    counts = {}
    for center, (_, value) in zip(centers, term.entries, strict=True):
        count = parse_integer(value.text, 32) if isinstance(value, ast.Constant) else None
        if count is None or count < 0:
            raise InvalidRequest(
                f"Invalid number of replicas {value} in '{center}': give a whole number from 0 on"
            )
        if count:
            counts[center] = count
    if not counts:
        raise InvalidRequest(f"Invalid replicas {term} of a span: no node would hold its rows")
    return tuple(sorted(counts.items()))


def _centers(terms: Sequence[ast.Selectable], option: str, datacenters: Mapping[str, int]) -> tuple[str, ...]:
    names: list[str] = []
    for term in terms:
        if not isinstance(term, ast.Constant) or term.kind is not ast.ConstantKind.STRING:
            raise InvalidRequest(f"A data center in {option} is a string, not {term}")
        if term.text not in datacenters:
            known = ", ".join(f"'{name}'" for name in sorted(datacenters))
            raise InvalidRequest(f"Unknown data center {term} in {option}; the cluster has {known}")
        if term.text in names:
            raise InvalidRequest(f"The data center {term} is given twice in {option}")
        names.append(term.text)
    return tuple(names)
