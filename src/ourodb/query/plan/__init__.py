"""Compiles each checked statement, once, to closures that go from bound bytes to keys, records and result bytes.

``select`` gives read commands and ``modification`` gives mutations; ``batch`` and ``transaction`` combine them, and
``recipe`` binds reads and writes of one row without a plan, and ``recipe_builder`` makes it; ``literals`` finds the
values in a text. ``point_transaction`` is the fast path of simple transactions. ``storage.read.row_copier`` turns
stored records into result rows, and ``row_encoding`` does so for resolved rows. ``options`` holds the parameters of one
execution. Plans never read the store: the coordinator executes them.
"""
