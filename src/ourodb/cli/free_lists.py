"""Reuses the memory of objects that are too large for Python's own allocator, such as requests and rows of a KiB.

glibc merges such a block with its neighbours when it is freed, and searches its bins for the next. Both touch memory
that the processor's caches don't have. Only ``free_lists.c`` can set Python's allocator.
"""


def use_free_lists() -> None:
    """Keep some of the blocks that this thread frees, at most 2 MiB, for its next objects."""
