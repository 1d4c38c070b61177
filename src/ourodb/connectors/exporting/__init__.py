"""``ouro export``: writes a table or a query to a file.

``selection`` turns the argument into statements, which ``scan`` reads side by side. ``lines`` writes their pages as CSV
or JSON lines, and ``parquet`` as Parquet. ``run`` joins these steps, and gives the file its name once it is
whole. ``connectors.importing.files.exported`` reads such files back, by the types in their
``connectors.importing.manifest``.
"""
