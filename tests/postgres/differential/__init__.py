"""The same scripts on OuroDB and on a plain PostgreSQL, whose outcomes are the right ones.

``scripts`` has their form, and ``player`` runs them. ``comparison.assert_same`` takes a test's own script.
"""
