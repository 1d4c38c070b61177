"""The demo's tables and rows, and the tour through them. The README's Python runs on these tables, too."""

from typing import Final

_REPLICATION: Final = "replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"

SETUP: Final = (
    f"CREATE KEYSPACE IF NOT EXISTS bank WITH {_REPLICATION} AND consistency = 'global'",
    "CREATE TABLE IF NOT EXISTS bank.accounts (name text PRIMARY KEY, cents bigint)",
    f"CREATE KEYSPACE IF NOT EXISTS shop WITH {_REPLICATION}",
    "CREATE TABLE IF NOT EXISTS shop.products (name text PRIMARY KEY, cents bigint)",
    "CREATE TABLE IF NOT EXISTS shop.orders (customer text, id int, product text, PRIMARY KEY (customer, id))",
    "INSERT INTO shop.products (name, cents) VALUES ('lamp', 2500)",
    "INSERT INTO shop.products (name, cents) VALUES ('kettle', 1800)",
    "INSERT INTO shop.products (name, cents) VALUES ('mug', 450)",
    "INSERT INTO shop.orders (customer, id, product) VALUES ('Amy', 1, 'kettle')",
    "INSERT INTO shop.orders (customer, id, product) VALUES ('Zoe', 2, 'mug')",
    "INSERT INTO shop.orders (customer, id, product) VALUES ('Amy', 3, 'mug')",
    "INSERT INTO bank.accounts (name, cents) VALUES ('Amy', 10000)",
    "INSERT INTO bank.accounts (name, cents) VALUES ('Zoe', 2000)",
    "INSERT INTO bank.accounts (name, cents) VALUES ('Shop', 0)",
)
"""Each statement is idempotent, so the demo may repeat it while the new cluster elects its leaders."""

_ORDERS: Final = "SELECT * FROM shop.orders WHERE customer = 'Amy';"
_PAYMENT: Final = """\
BEGIN TRANSACTION
  LET amy = (SELECT cents FROM bank.accounts WHERE name = 'Amy');
  IF amy.cents >= 2500 THEN
    UPDATE bank.accounts SET cents -= 2500 WHERE name = 'Amy';
    UPDATE bank.accounts SET cents += 2500 WHERE name = 'Shop';
  END IF
COMMIT TRANSACTION;
SELECT * FROM bank.accounts;"""

TOUR: Final = (
    ("list the products", "SELECT * FROM shop.products;"),
    ("read Amy's orders", _ORDERS),
    ("read the accounts", "SELECT * FROM bank.accounts;"),
    ("kill node 3", "KILL 3"),
    ("see how the other nodes take it", "STATUS"),
    (
        "order a lamp, without node 3",
        f"INSERT INTO shop.orders (customer, id, product) VALUES ('Amy', 4, 'lamp');\n{_ORDERS}",
    ),
    ("pay for it, in one transaction", _PAYMENT),
    ("bring node 3 back", "RESTART"),
    ("see all three nodes up, and end the tour", "STATUS"),
)
"""Each step's description, and its statements."""
