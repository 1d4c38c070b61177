"""Files as a source: CSV, JSON, Parquet and spreadsheets.

``source`` finds the tables in the files that ``contents`` opens. Parquet declares its types. The other formats give
cells of text (``delimited``, ``sheets``, ``objects``); ``layout`` finds the table among titles and notes, and
``survey`` reads all of it to find each column's type among the spellings of ``numbers`` and ``times``.

The survey writes each finding into the plan's ``options``. The copy reads a cell by the plan's type and those options
alone (``readings``), so an edit of the plan decides, and all processes read alike.
"""
