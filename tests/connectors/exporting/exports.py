"""A keyspace to export from, and values of every type."""

from contextlib import closing

from tests.connectors.importing.imports import new_name

from ourodb.cli.application import run
from ourodb.connectors.cluster import Access, Cluster

UUID = "d2177dd0-eaa2-11de-a572-001b779c76e3"
TYPES = (
    'spot (x double, "Y y" text)',
    "trip (stops frozen<list<frozen<spot>>>, day date)",
    'twins (a int, "A" int)',
)
VALUES = {
    "tinyint": (["-128", "127"], []),
    "smallint": (["-32768", "32767"], []),
    "int": (["-2147483648", "2147483647"], ["blobAsInt(0x)"]),
    "bigint": ([str(-(2**63)), str(2**63 - 1)], ["blobAsBigint(0x)"]),
    "varint": (["9" * 38, "-" + "9" * 38, "0"], [str(10**38), "-" + "7" * 5000]),
    "decimal": (["12.50", "-0.01", "0.00", "9" * 36 + ".99"], ["1.5", "1E+3", "1E-2147483647", "1.250"]),
    "float": (
        ["0.5", "3.4028235e38", "1.4e-45", "0.0", "-0.0", "NaN", "-Infinity", "0.1"],
        ["blobAsFloat(0x)"],
    ),
    "double": (
        ["0.1", "1.7976931348623157e308", "5e-324", "0.0", "-0.0", "NaN", "Infinity"],
        ["blobAsDouble(0x)"],
    ),
    "boolean": (["true", "false"], ["blobAsBoolean(0x)"]),
    "text": (
        ["'a,\"b\"\r\n\\n'", "''", "'NULL'", "' 007 '", "'\\N'", "'=\"1\"'", "'\0\u2028😀\r'", "'NaN'"],
        [],
    ),
    "ascii": (["'2024-01-01'", "''"], []),
    "blob": (["0x00ff", "0x"], []),
    "uuid": ([UUID, "ffffffff-ffff-ffff-ffff-ffffffffffff"], ["blobAsUuid(0x)"]),
    "timeuuid": ([UUID], []),
    "inet": (["'10.0.0.1'", "'::1'", "blobAsInet(0x00000000000000000000ffff01020304)"], ["blobAsInet(0x)"]),
    "timestamp": (
        ["-1", "-62135596800000", "253402300799999"],
        [str(-(2**63)), str(2**63 - 1), "253402300800000"],
    ),
    "date": (["'2024-02-29'", "'0001-01-01'", "'9999-12-31'"], ["0", "4294967295", "'0000-12-31'"]),
    "time": (["'23:59:59.999999'", "'00:00:00'"], ["'23:59:59.999999999'"]),
    "duration": (
        ["1y2mo3d4ns", "0s", "-1d"],
        ["2147483647mo2147483647d9223372036854775807ns", f"blobAsDuration(0x{'f0ffffffff' * 2}{'ff' * 9})"],
    ),
    "list<int>": (["[2, 1, 2]"], ["[blobAsInt(0x)]"]),
    "frozen<list<text>>": (["['', 'null', '\"']", "[]"], []),
    "set<timestamp>": (["{0, 1}"], [f"{{{2**63 - 1}}}"]),
    "map<date, frozen<set<boolean>>>": (["{'2020-01-01': {true, false}, '1900-01-01': {}}"], []),
    "list<blob>": (["[0x, 0x01]"], []),
    "map<text, decimal>": (["{'': 1.0, 'a': 2.5}"], ["{'a': 1, 'b': 1.00}"]),
    "map<boolean, frozen<set<uuid>>>": ([f"{{true: {{{UUID}}}, false: {{}}}}"], []),
    "map<double, duration>": (["{0.0: 1s, -0.0: 0s, NaN: 1ns}"], []),
    "map<frozen<tuple<int, text>>, time>": (["{(1, 'a\"'): '01:02:03'}"], []),
    "tuple<int, text, time>": (["(1, '', '01:02:03')", "(null, null, null)"], ["(1, null, 1)"]),
    "vector<float, 2>": (["[0.5, -1]", "[0.1, 1e-40]"], []),
    "vector<text, 2>": (["['', 'b']"], []),
    "spot": (["{x: 1, \"Y y\": ''}", "{x: NaN}"], []),
    "frozen<trip>": (["{stops: [{x: 2}], day: '2020-01-01'}", "{day: null}"], ["{day: 0}"]),
    "frozen<twins>": (['{a: 1, "A": 2}'], []),
}
"""For each type: literals that leave a column of Parquet its usual type, and more extreme ones."""
NAMES = {type_: f"c{number:02}" for number, type_ in enumerate(VALUES)}


class Keyspace:
    """``ks.`` in statements and arguments stands for its name."""

    def __init__(self, node, options="AND consistency = 'global'", factor=1):
        self.name = new_name()
        self.hosts = f"{node.host}:{node.port}"
        self.access = Access(((node.host, node.port),))
        replication = f"{{'class': 'NetworkTopologyStrategy', 'replication_factor': {factor}}}"
        self.cql(f"CREATE KEYSPACE {self.name} WITH replication = {replication} {options}")

    def cql(self, *statements):
        """Return the cells of the last one."""
        with closing(Cluster(self.access)) as cluster:
            return [list(cluster.rows(one.replace("ks.", f"{self.name}."))) for one in statements][-1]

    def ouro(self, *arguments):
        return run([*(str(one).replace("ks.", f"{self.name}.") for one in arguments), "--hosts", self.hosts])

    def with_numbers(self, count):
        self.cql("CREATE TABLE ks.numbers (id int PRIMARY KEY, n int)")
        inserts = [f"INSERT INTO ks.numbers (id, n) VALUES ({n}, {n});" for n in range(count)]
        self.cql(*inserts)
        return self

    def with_every_type(self):
        """Make the tables ``usual`` and ``extreme``. The last row of each has only nulls."""
        self.cql(*(f"CREATE TYPE ks.{one}" for one in TYPES))
        for table in ("usual", "extreme"):
            self.create_of_every_type(table)
            columns = [usual + extreme * (table == "extreme") for usual, extreme in VALUES.values()]
            for row in range(max(map(len, columns)) + 1):
                values = ", ".join(one[row] if row < len(one) else "null" for one in columns)
                self.cql(f"INSERT INTO ks.{table} (id, {', '.join(NAMES.values())}) VALUES ({row}, {values})")
        return self

    def create_of_every_type(self, table):
        columns = ", ".join(f"{name} {type_}" for type_, name in NAMES.items())
        self.cql(f"CREATE TABLE ks.{table} (id int PRIMARY KEY, {columns})")
