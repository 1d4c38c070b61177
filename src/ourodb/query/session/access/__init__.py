"""Who a client is, what it may do, and the audit of what it did.

``logins`` checks a client's name and password. From then on its session has a user (``users``), which checks the
permissions for each statement. ``roles`` runs the statements that change or list roles and permissions, and ``audit``
logs statements. The package ``auth`` says which permission a statement needs.
"""
