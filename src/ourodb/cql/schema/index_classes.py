"""The three kinds of index that USING can name, and the options that each takes.

Cassandra has three implementations. Here all indexes are stored alike, so the kind only decides which queries an index
supports, and how it compares texts.

Source: Apache Cassandra 5, ``StorageAttachedIndex.validateOptions``, ``NonTokenizingOptions``, ``IndexWriterConfig``,
SASI's ``IndexMode``.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from ourodb.cql.schema.model import Column, Index, Table
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, MapType
from ourodb.cql.types.vector import VectorType
from ourodb.errors import ConfigurationException, InvalidRequest


class IndexKind(StrEnum):
    """SIMPLE is an index without USING, ATTACHED a storage-attached index (SAI), and SASI Cassandra's SASI."""

    SIMPLE = "simple"
    ATTACHED = "sai"
    SASI = "sasi"


_KINDS: Final = {
    "": IndexKind.SIMPLE,
    "sai": IndexKind.ATTACHED,
    "storageattachedindex": IndexKind.ATTACHED,
    "org.apache.cassandra.index.sai.storageattachedindex": IndexKind.ATTACHED,
    "sasiindex": IndexKind.SASI,
    "org.apache.cassandra.index.sasi.sasiindex": IndexKind.SASI,
}

ANALYZING: Final = ("case_sensitive", "normalize", "ascii")
_VECTOR: Final = (
    "similarity_function",
    "maximum_node_connections",
    "construction_beam_width",
    "optimize_for",
)
SIMILARITIES: Final = ("cosine", "dot_product", "euclidean")

_ATTACHABLE: Final = frozenset(native.NATIVE_TYPES.values()) - {native.BLOB, native.COUNTER, native.DURATION}
_TEXTS: Final = (native.TEXT, native.ASCII)

MODES: Final = ("PREFIX", "CONTAINS", "SPARSE")
_ANALYZERS: Final = "org.apache.cassandra.index.sasi.analyzer."
NON_TOKENIZING: Final = "NonTokenizingAnalyzer"
STANDARD: Final = "StandardAnalyzer"
DELIMITER: Final = "DelimiterAnalyzer"
NO_OP: Final = "NoOpAnalyzer"


def kind_of(class_name: str) -> IndexKind:
    """Return the kind of an index class. Raises ConfigurationException for an unknown class."""
    found = _KINDS.get(class_name.lower())
    if found is None:
        raise ConfigurationException(f"Unable to find custom indexer class '{class_name}'")
    return found


def analyzer_of(options: Mapping[str, str]) -> str:
    """The name of a SASI index's analyzer, without its package; empty: values are taken as they are."""
    name = options.get("analyzer_class", "")
    if not name:
        return ""
    short = name.removeprefix(_ANALYZERS)
    if short not in (NON_TOKENIZING, STANDARD, DELIMITER, NO_OP):
        raise ConfigurationException(f"Unable to find analyzer class '{name}'")
    return "" if short == NO_OP else short


def indexed_type(column: Column, part: str) -> CqlType:
    """Return the type of the values that an index on this part of a column compares."""
    type_ = column.type
    if part == "values" and isinstance(type_, CollectionType):
        return type_.element
    if part == "keys" and isinstance(type_, MapType):
        return type_.key
    return type_


def check_options(table: Table, index: Index) -> None:
    """Check an index's options against its class; ``table`` already includes the index.

    Raises:
        InvalidRequest, ConfigurationException: with Cassandra's text.
    """
    kind = kind_of(index.class_name)
    if kind is IndexKind.ATTACHED:
        _check_attached(table, index)
    elif kind is IndexKind.SASI:
        _check_sasi(table, index)


def check_new_options(class_name: str, column: Column, options: Mapping[str, object]) -> None:
    """Refuse options that a new index must not have, although existing indexes may.

    Raises:
        ConfigurationException: with Cassandra's text.
    """
    if _KINDS.get(class_name.lower()) is not IndexKind.SASI:
        return
    if str(options.get("mode", "")).upper() == "SPARSE" and column.type in _TEXTS:
        raise ConfigurationException("SPARSE mode is only supported on non-literal columns.")
    delimiter = str(options.get("delimiter", ","))
    if len(delimiter) != 1:
        raise ConfigurationException(f"Only single character delimiters supported, was {delimiter}")
    for prefix in ("", "tokenization_"):
        given = [options.get(f"{prefix}normalize_{case}case", "") for case in ("lower", "upper")]
        if all(str(value).lower() == "true" for value in given):
            raise ConfigurationException(
                "Options to normalize terms cannot be both uppercase and lowercase at the same time"
            )
    normalizes = "normalize_lowercase" in options or "normalize_uppercase" in options
    if (
        normalizes
        and "case_sensitive" in options
        and str(options.get("analyzer_class")).endswith(NON_TOKENIZING)
    ):
        raise ConfigurationException(
            "case_sensitive option cannot be specified together with either normalize_lowercase or normalize_uppercase"
        )


def _check_attached(table: Table, index: Index) -> None:
    same = [
        other
        for other in table.indexes.values()
        if (other.column, other.part) == (index.column, index.part)
        and kind_of(other.class_name) is IndexKind.ATTACHED
    ]
    if len(same) > 1:
        raise InvalidRequest(
            f"Cannot create more than one storage-attached index on the same column: {index.column}"
        )
    options = index.options
    unknown = [name for name in options if name not in ANALYZING and name not in _VECTOR]
    if unknown:
        raise ConfigurationException(
            f"Properties specified [{', '.join(unknown)}] are not understood by StorageAttachedIndex"
        )
    column = table.columns[index.column]
    type_ = indexed_type(column, index.part)
    analyzing = [name for name in ANALYZING if name in options]
    if analyzing and column.is_key:
        raise InvalidRequest(f"Cannot specify index analyzer on primary key column: {index.column}")
    for name in analyzing:
        if options[name].lower() not in ("true", "false"):
            raise InvalidRequest(f"Illegal value for boolean option '{name}': {options[name]}")
    if analyzing and type_ not in _TEXTS:
        raise InvalidRequest(f"CQL type {type_.cql_name} cannot be analyzed.")
    if isinstance(type_, VectorType):
        _check_vector(type_, options)
        return
    if any(name in options for name in _VECTOR):
        raise InvalidRequest(f"CQL type {type_.cql_name} cannot have vector options")
    parts = type_.parts if index.part == "entries" else (type_,)
    for part in parts:
        if part not in _ATTACHABLE and (index.part != "full" and not part.parts):
            raise InvalidRequest(f"Unsupported type: {part.cql_name}")


def _check_vector(type_: VectorType, options: Mapping[str, str]) -> None:
    if type_.element != native.FLOAT:
        raise InvalidRequest("SAI ANN indexes are only allowed on vector columns with float elements")
    similarity = options.get("similarity_function", "cosine")
    if similarity.lower() not in SIMILARITIES:
        raise InvalidRequest(
            f"Similarity function '{similarity}' was not recognized for column. Valid values are: "
            "COSINE, DOT_PRODUCT, EUCLIDEAN"
        )
    if type_.dimension == 1 and similarity.lower() == "cosine":
        raise InvalidRequest("Cosine similarity is not supported for single-dimension vectors")


def _check_sasi(table: Table, index: Index) -> None:
    mode = index.options.get("mode", "PREFIX")
    if mode.upper() not in MODES:
        raise ConfigurationException(f"Incorrect index mode: {mode}")
    type_ = table.columns[index.column].type
    analyzer = analyzer_of(index.options)
    if analyzer and type_ not in _TEXTS:
        raise ConfigurationException(f"{analyzer} does not support type {type_.cql_name}")
