"""A seed's tables, and the users' code that runs in the middle of their statements.

``t`` has the key ``id``, a second key ``k``, a group ``v``, a text ``s`` that may be a number, its parent's ``k`` in
``up``, and a counter ``n``. Rows of ``c`` refer to ``t``. Triggers and rules write what they see to ``log``.

The servers visit rows in different orders. So a statement whose plan chooses the order carries ``ANY_ORDER``, and the
triggers that touch other rows than their own pass over it.
"""

from __future__ import annotations

from random import Random

ANY_ORDER = "/* any order */"
GROUPS = 4
INDEXES = {
    "by_v": ("(v)", "(v DESC, id)", "(v, k)", "USING hash (v)"),
    "by_s": ("(number(s))", "(number(s))", "(number(s)) WHERE v < 3"),
    "by_n": ("(n)", "(n) WHERE number(s) > 0"),
}
"""No two lead with the same column, so that a query can choose each."""


def _function(head: str, body: str) -> str:
    return f"CREATE FUNCTION {head} LANGUAGE plpgsql AS\n$$BEGIN {body}; END$$"


ON_DEMAND = {
    "number(": _function(
        "number(s text) RETURNS int IMMUTABLE",
        "RETURN s::int; EXCEPTION WHEN data_exception THEN RETURN NULL",
    ),
    "attempt(": _function(
        "attempt(statement text) RETURNS text",
        "EXECUTE statement; RETURN 'done'; EXCEPTION WHEN integrity_constraint_violation THEN RETURN SQLSTATE",
    ),
    "members(": _function("members(int) RETURNS SETOF t STABLE", "RETURN QUERY SELECT * FROM t WHERE v = $1"),
    "tally(": _function("tally(int) RETURNS int", "RETURN (SELECT sum(id) FROM t WHERE v = $1)"),
    "opened(": _function(
        "opened(name refcursor, query text) RETURNS refcursor", "OPEN name FOR EXECUTE query; RETURN name"
    ),
    "inbox": "CREATE VIEW inbox AS SELECT 0 AS id, 0 AS v; CREATE RULE pass AS ON INSERT TO inbox DO INSTEAD (\n"
    f"UPDATE t SET v = (t.v + 1) % {GROUPS} WHERE t.id + 0 = NEW.id;\n"
    "INSERT INTO log SELECT 'rule', t.id, t.v FROM t WHERE t.v = NEW.v AND t.id + 0 = NEW.id)",
    "shown": _function(
        "noted() RETURNS trigger", "INSERT INTO log VALUES ('view', OLD.id, OLD.v); RETURN OLD"
    )
    + ";\nCREATE VIEW shown AS SELECT id, k, v, s FROM t;\n"
    "CREATE TRIGGER noted INSTEAD OF UPDATE OR DELETE ON shown FOR EACH ROW EXECUTE FUNCTION noted()",
}
"""By a word of the statements that need it."""

SEEN = "INSERT INTO log SELECT TG_NAME, count(*), sum(id * (v + 1)) FROM"
ON_OTHER_ROWS = (
    ("BEFORE INSERT", f"{SEEN} t WHERE v <> NEW.v AND v IN (0, 1, 2)"),
    ("BEFORE INSERT OR UPDATE", f"{SEEN} t WHERE v = NEW.v"),
    ("AFTER INSERT OR UPDATE", f"{SEEN} t WHERE k BETWEEN 1 AND 6"),
    ("BEFORE INSERT", "NEW.n := (SELECT count(*) FROM t WHERE number(s) > 3)"),
    ("BEFORE INSERT", "DELETE FROM t WHERE v = NEW.v AND id % 3 = 0"),
    ("BEFORE INSERT", "UPDATE t SET n = n + 1 WHERE k = NEW.k; IF FOUND THEN RETURN NULL; END IF"),
    (
        "AFTER INSERT",
        "DELETE FROM t WHERE v = NEW.v AND id >= NEW.id AND (tableoid, ctid) <> (TG_RELID, NEW.ctid)",
    ),
    ("AFTER INSERT OR UPDATE", f"{SEEN} t WHERE id = NEW.id AND ctid <> NEW.ctid"),
    ("AFTER INSERT", "UPDATE t SET n = n + 1 WHERE id = NEW.id - 1"),
    ("AFTER INSERT", "IF (SELECT count(*) FROM t WHERE v = NEW.v) = 7 THEN RAISE 'full'; END IF"),
    ("BEFORE UPDATE", "INSERT INTO c SELECT max(id), 0 FROM t WHERE id < OLD.id"),
    ("BEFORE UPDATE", "PERFORM FROM t WHERE id + 0 = OLD.id + 1 FOR SHARE"),
    ("BEFORE UPDATE OR DELETE", "UPDATE t SET n = n + 1 WHERE v = OLD.v AND id > OLD.id"),
    ("BEFORE DELETE", "UPDATE t SET s = 'gone' WHERE id = OLD.id; RETURN NULL"),
    (
        "AFTER DELETE",
        "INSERT INTO t (id, k, v) VALUES (OLD.id + 500, OLD.k + 500, OLD.v) ON CONFLICT DO NOTHING",
    ),
    (
        "BEFORE INSERT",
        (
            "BEGIN INSERT INTO t (id, v) VALUES (900 + NEW.v, NEW.v);\n"
            "EXCEPTION WHEN unique_violation THEN NEW.n := 9; END"
        ),
    ),
    (
        "BEFORE INSERT OR UPDATE",
        (
            "BEGIN UPDATE t SET n = n + 1 WHERE id = NEW.id - 1; PERFORM NEW.s::int;\n"
            "EXCEPTION WHEN data_exception THEN NULL; END"
        ),
    ),
)
ON_OWN_ROW = (
    ("BEFORE UPDATE OR DELETE", f"{SEEN} t WHERE v = OLD.v AND id + 0 = OLD.id"),
    ("AFTER UPDATE OF v", f"{SEEN} t WHERE v IN (OLD.v, NEW.v) AND id + 0 = NEW.id"),
    ("AFTER UPDATE OF v", "UPDATE t SET n = n + 1 WHERE id = NEW.id"),
    ("BEFORE UPDATE", "IF number(NEW.s) % 5 = 0 THEN RETURN NULL; END IF"),
)


class Dice(Random):
    def pick(self, *choices):
        return self.choice(choices)

    def chance(self, share: float) -> bool:
        return self.random() < share

    def perhaps(self, share: float, text: str) -> str:
        return text if self.chance(share) else ""


class Schema:
    """Deferrable and exclusion constraints wait at other times than PostgreSQL's, so only a lone session has them."""

    def __init__(self, dice: Dice, *, is_shared: bool) -> None:
        self.dice = dice
        self.is_partitioned = dice.chance(0.2)
        self.leaves = ("t1", "t2") if self.is_partitioned else ("t",)
        self.key = dice.pick("PRIMARY KEY", "PRIMARY KEY", "PRIMARY KEY", "UNIQUE")
        # A deferred check locks at the holder's commit, where the waiter may hold the row.
        self.late_check = " DEFERRABLE" if is_shared else " INITIALLY DEFERRED"
        self.second_key = "UNIQUE (k)"
        if not is_shared and not self.is_partitioned and dice.chance(0.3):
            self.second_key = dice.pick("UNIQUE (k) DEFERRABLE", "EXCLUDE (k WITH =)")
        self.has_plain_second_key = self.second_key == "UNIQUE (k)" and not self.is_partitioned

    def tables(self) -> list[str]:
        columns = f"id int {self.key}, k int, v int, s text, up int, n int DEFAULT 0"
        made = [f"CREATE TABLE t ({columns}, {self.second_key})"]
        if self.is_partitioned:
            made = [
                (
                    f"CREATE TABLE t ({columns}) PARTITION BY RANGE (id);\n"
                    "CREATE TABLE t1 PARTITION OF t (UNIQUE (k)) FOR VALUES FROM (0) TO (MAXVALUE);\n"
                    "CREATE TABLE t2 PARTITION OF t (UNIQUE (k)) DEFAULT"
                )
            ]
        return [*made, "CREATE TABLE c (parent int, w int)", "CREATE TABLE log (what name, a int, b int)"]

    def index(self, name: str, how: str = "") -> str:
        is_unique = name == "by_s" and not self.is_partitioned and self.dice.chance(0.5)
        table = self.leaves[0] if how else "t"
        return f"CREATE {'UNIQUE ' * is_unique}INDEX {how}{name} ON {table} {self.dice.choice(INDEXES[name])}"

    def additions(self) -> list[str]:
        dice = self.dice
        made = [self.index(name) for name in INDEXES if dice.chance(0.9 if name == "by_v" else 0.3)]
        if dice.chance(0.4):
            action = dice.pick(
                "", " ON DELETE CASCADE ON UPDATE CASCADE", " ON DELETE SET NULL", self.late_check
            )
            made.append(f"ALTER TABLE c ADD FOREIGN KEY (parent) REFERENCES t (id){action}")
        if dice.chance(0.15):
            made.append("ALTER TABLE t ADD CHECK (up % 4 <> 0)")
        if self.has_plain_second_key and dice.chance(0.3):
            action = dice.pick("", " ON DELETE SET NULL")
            made.append(f"ALTER TABLE t ADD FOREIGN KEY (up) REFERENCES t (k){action}")
        return made + [self._trigger(f"g{number}") for number in range(dice.pick(0, 1, 1, 2, 3))]

    def _trigger(self, name: str) -> str:
        level, condition = "FOR EACH ROW", "pg_trigger_depth() = 0"
        if self.dice.chance(0.7):
            event, body = self.dice.choice(ON_OTHER_ROWS)
            condition += f" AND strpos(current_query(), '{ANY_ORDER}') = 0"
        elif self.dice.chance(0.7):
            event, body = self.dice.choice(ON_OWN_ROW)
        else:
            event, side = self.dice.pick(
                ("AFTER INSERT", "NEW"), ("AFTER UPDATE", "NEW"), ("AFTER DELETE", "OLD")
            )
            level, body = f"REFERENCING {side} TABLE changed", f"{SEEN} t WHERE v IN (SELECT v FROM changed)"
        function = _function(f"{name}() RETURNS trigger", f"{body}; RETURN coalesce(NEW, OLD)")
        return f"{function};\nCREATE TRIGGER {name} {event} ON t {level} WHEN ({condition}) EXECUTE FUNCTION {name}()"
