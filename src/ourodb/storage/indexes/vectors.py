"""Searches for nearest vectors in a graph in memory, one for each index on vectors.

The graph (HNSW, by the library usearch) is built from the rows when a node starts, and follows every change. An insert
takes half a millisecond, so it runs on a thread; searches compare the vectors that still wait for it one by one. So no
written vector is missed, and a deleted one is at worst a surplus candidate.

Without the library, or until the graph has all rows, a search compares all vectors.
"""

from __future__ import annotations

import importlib.util
import math
import struct
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from operator import mul
from typing import Any, Final

from ourodb.base.ports import ThreadRunner
from ourodb.base.time_slices import SlicedWork, computing
from ourodb.cql.schema.model import Index

PACKAGE: Final = "usearch"
LOOKED_AT: Final = 256
"""The size of a search's candidate list: a larger one misses fewer of the nearest, and is slower."""
LEARNED_AT_ONCE: Final = 32
"""The vectors inserted in one job of the thread; a search may have to wait for that many."""
COMPONENT_MAX: Final = 1e17
"""Vectors with a greater component, or with NaN, are near to nothing. Source: Cassandra's ``VectorFloat`` checks."""
METRICS: Final = {"cosine": "cos", "dot_product": "ip", "euclidean": "l2sq"}


def similarity_of(index: Index) -> str:
    """Return the name of an index's similarity function."""
    return index.options.get("similarity_function", "cosine").lower()


@cache
def is_installed() -> bool:
    """Whether the library for graphs is installed."""
    return importlib.util.find_spec(PACKAGE) is not None


def is_comparable(similarity: str, vector: Sequence[float]) -> bool:
    """Whether a vector has a defined similarity to others."""
    # Compared with NaN everything is false.
    return all(abs(number) <= COMPONENT_MAX for number in vector) and (similarity != "cosine" or any(vector))


def comparer(similarity: str, dimension: int, wanted: bytes) -> Callable[[bytes], float | None]:
    """Return the function that gives a vector's similarity to ``wanted``: greater is nearer, None if undefined."""
    unpack = struct.Struct(f">{dimension}f").unpack
    target = unpack(wanted)
    length = math.hypot(*target)

    def near(value: bytes) -> float | None:
        vector = unpack(value)
        if not is_comparable(similarity, vector):
            return None
        if similarity == "euclidean":
            return -float(math.dist(vector, target))
        product = float(sum(map(mul, vector, target)))
        return product if similarity == "dot_product" else product / (math.hypot(*vector) * length)

    return near


class VectorGraph:
    """The graph of one index on one node.

    Attributes:
        is_complete: the build has added all existing rows.
    """

    def __init__(self, dimension: int, similarity: str, in_thread: ThreadRunner) -> None:
        from usearch.index import Index as Hnsw

        self.is_complete = False
        self.similarity = similarity
        self.dimension = dimension
        self._in_thread = in_thread
        self._graph: Any = Hnsw(
            ndim=dimension, metric=METRICS[similarity], dtype="f32", expansion_search=LOOKED_AT
        )
        self._names: dict[int, bytes] = {}
        """The rows' names, by the numbers of their current vectors."""
        self._numbers: dict[bytes, int] = {}
        self._fresh: dict[int, bytes] = {}
        """The vectors that aren't inserted yet."""
        self._gone: list[int] = []
        self._next = 0
        self._is_learning = False
        self._unpack = struct.Struct(f">{dimension}f").unpack

    def put(self, name: bytes, vector: bytes | None) -> None:
        """Set a row's vector, or remove it with None."""
        number = self._numbers.pop(name, None)
        if number is not None:
            del self._names[number]
            if self._fresh.pop(number, None) is None:
                self._gone.append(number)
        if vector is not None and is_comparable(self.similarity, self._unpack(vector)):
            self._next += 1
            self._names[self._next] = name
            self._numbers[name] = self._next
            self._fresh[self._next] = vector
        if not self._is_learning and (self._fresh or len(self._gone) >= LEARNED_AT_ONCE):
            self._learn()

    def searching(self, wanted: bytes, count: int) -> SlicedWork[list[bytes]]:
        """Return the names of about ``count`` nearest rows, in any order."""
        fresh = dict(self._fresh)
        found = yield from computing(
            self._in_thread, lambda: [*self._search(wanted, count), *self._nearest_of(fresh, wanted, count)]
        )
        names = [self._names.get(number) for number in dict.fromkeys(found)]
        return [name for name in names if name is not None]

    def __len__(self) -> int:
        return len(self._names)

    @property
    def searched(self) -> int:
        """The number of vectors that a search covers, deleted ones that it may still find included."""
        return len(self._graph) + len(self._fresh)

    def _learn(self) -> None:
        """Insert some pending vectors, and remove deleted ones, on the thread."""
        self._is_learning = True
        taken = dict(list(self._fresh.items())[:LEARNED_AT_ONCE])
        gone, self._gone = self._gone, []

        def work() -> None:
            for number in gone:
                self._graph.remove(number)
            if taken:
                self._graph.add(list(taken), _array(taken.values(), self.dimension), threads=1)

        def done() -> None:
            for number in taken:
                if self._fresh.pop(number, None) is None:
                    # It was changed meanwhile.
                    self._gone.append(number)
            self._is_learning = False
            if self._fresh:
                self._learn()

        self._in_thread(work, done)

    def _search(self, wanted: bytes, count: int) -> Sequence[int]:
        if not len(self._graph):
            return ()
        (vector,) = _array([wanted], self.dimension)
        return [int(number) for number in self._graph.search(vector, count, threads=1).keys]

    def _nearest_of(self, vectors: Mapping[int, bytes], wanted: bytes, count: int) -> Sequence[int]:
        """Return the nearest of these vectors, compared one by one."""
        if len(vectors) <= count:
            return list(vectors)
        import numpy as np

        (target,) = _array([wanted], self.dimension)
        every = _array(vectors.values(), self.dimension)
        if self.similarity == "euclidean":
            distances = ((every - target) ** 2).sum(axis=1)
        else:
            distances = -(every @ target)
            if self.similarity == "cosine":
                distances /= np.linalg.norm(every, axis=1)
        nearest = np.argpartition(distances, count)[:count]
        numbers = list(vectors)
        return [numbers[at] for at in nearest]


def _array(vectors: Any, dimension: int) -> Any:
    import numpy as np

    return np.frombuffer(b"".join(vectors), dtype=">f4").astype("f4").reshape(-1, dimension)
