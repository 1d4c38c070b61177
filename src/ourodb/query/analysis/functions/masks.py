"""``mask_*``: functions that hide a value, or part of it.

Source: Apache Cassandra 5, ``cql3.functions.masking``, ``AbstractType.getMaskedValue``; CEP-20.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.timeuuid import min_timeuuid
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import (
    SYSTEM,
    Environment,
    Factory,
    Function,
    Make,
    Parameter,
    one_of,
)

_TEXT_MASK = b"****"
_DIGESTS = {
    "SHA": "sha1",
    "SHA1": "sha1",
    "SHA224": "sha224",
    "SHA256": "sha256",
    "SHA384": "sha384",
    "SHA512": "sha512",
    "SHA512/224": "sha512_224",
    "SHA512/256": "sha512_256",
    "SHA3224": "sha3_224",
    "SHA3256": "sha3_256",
    "SHA3384": "sha3_384",
    "SHA3512": "sha3_512",
    "MD5": "md5",
}
"""Java's names of algorithms, in capitals and without hyphens, to Python's."""


def masked(type: CqlType) -> bytes:
    """The value that stands for all others of its type."""
    if type in (native.TEXT, native.ASCII):
        return _TEXT_MASK
    if type is native.TIMEUUID:
        return min_timeuuid(0)
    if type is native.INET:
        return bytes(4)
    if type is native.DURATION:
        return native.DURATION.encode((0, 0, 0))
    if type is native.DATE:
        return native.DATE.parse("1970-01-01")
    if isinstance(type, CollectionType):
        return bytes(4)
    if isinstance(type, VectorType):
        return type.join([masked(type.element)] * type.dimension)
    if isinstance(type, (TupleType, UserType)):
        return type.join([masked(component) for component in type.components])
    if type.fixed_length is not None:
        return bytes(type.fixed_length)
    if type in (native.VARINT, native.DECIMAL):
        return type.parse("0")
    return b""


def _null(types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    return Function("mask_null", types, types[0], lambda arguments, environment: None)


def _default(types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    value = masked(types[0])
    return Function("mask_default", types, types[0], lambda arguments, environment: value)


def _replace(types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    return Function("mask_replace", types, types[1], lambda arguments, environment: arguments[1])


def _hash(types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        algorithm = arguments[1] if len(arguments) > 1 else None
        name = "SHA-256" if algorithm is None else algorithm.decode()
        try:
            digest = hashlib.new(_DIGESTS[name.upper().replace("-", "")], usedforsecurity=False)
        except KeyError, ValueError:
            raise InvalidRequest(f"Hash algorithm not found: {name}") from None
        if arguments[0] is None:
            return None
        digest.update(arguments[0])
        return digest.digest()

    return Function("mask_hash", types, native.BLOB, execute)


def _partial(name: str, *, is_inner: bool) -> Make:
    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        value, first, last, *rest = arguments
        if value is None:
            return None
        padding = "*" if not rest or rest[0] is None else rest[0].decode()
        if len(padding) != 1:
            raise InvalidRequest(
                f"The padding argument for function {SYSTEM}.{name} should be single-character, "
                f"but '{padding}' has {len(padding)} characters."
            )
        text = value.decode()
        size = len(text)
        begin = min(max(_integer(first), 0), size)
        end = min(max(size - _integer(last), begin), size)
        if is_inner:
            return (text[:begin] + padding * (end - begin) + text[end:]).encode()
        return (padding * begin + text[begin:end] + padding * (size - end)).encode()

    return lambda types, receiver: Function(name, types, types[0], execute)


def _integer(value: bytes | None) -> int:
    return int.from_bytes(value, "big", signed=True) if value else 0


def functions() -> Iterator[Factory]:
    anything = Parameter()
    yield Factory("mask_null", [Parameter(from_receiver=True)], _null)
    yield Factory("mask_default", [anything], _default)
    same = Parameter(same_as=0, prefers_other=True)
    yield Factory("mask_replace", [Parameter(from_receiver=True), same], _replace)
    yield Factory("mask_hash", [anything, one_of("text", native.TEXT, is_optional=True)], _hash)
    parameters = (
        one_of("[text|varchar|ascii]", native.TEXT, native.ASCII),
        one_of("int", native.INT),
        one_of("int", native.INT),
        one_of("text", native.TEXT, is_optional=True),
    )
    yield Factory("mask_inner", parameters, _partial("mask_inner", is_inner=True))
    yield Factory("mask_outer", parameters, _partial("mask_outer", is_inner=False))
