"""Puts Python's objects on huge pages, whose addresses the processor translates with far fewer misses.

Only ``huge_pages.c`` can: Python has no way to set its allocator. Source: Linux, ``admin-guide/mm/transhuge.rst``.
"""


def use_huge_pages() -> None:
    """Ask the kernel for huge pages whenever Python needs more memory for small objects. It is free to refuse."""
