"""The parts of ``sql_costs.py``.

``wholesale``, ``travel``, ``billing``, ``wiki``, ``fleet``, ``tasks``, ``deployment`` and ``mailbox`` are the
applications: each has a schema, and loads that speak to it through a ``session``. ``runs`` puts them in order,
``servers`` starts both sides, ``tables`` fills them, ``rounds`` measures a load with a ``meter``, and ``report`` shows
the results. The tables and statements that ``ouro bench`` runs too are in ``ourodb.cli.bench.postgres``.
"""
