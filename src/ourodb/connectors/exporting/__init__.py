"""``ouro export``: writes a table or a query to a file.

``selection`` turns the argument into statements, which ``scan`` reads side by side. ``run`` writes their pages as CSV
or JSON lines, or has ``parquet`` write them. ``connectors.importing.files.exported`` reads such files back, by the
types in their ``connectors.importing.manifest``.
"""
