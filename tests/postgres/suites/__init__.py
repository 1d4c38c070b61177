"""The tests of Django, SQLAlchemy and PostgreSQL itself, on OuroDB beside a plain PostgreSQL 18.

Each suite is a module with three functions. ``run(server, only)`` returns the outcome of each test by its name,
``baseline(only)`` returns those of a plain server, and ``judge(plain, ours)`` returns a ``Verdict``.
"""
