"""The areas of the long tests, and which of them a change chooses.

One table of folders decides. Imports can't, since a real node imports nearly everything.
"""

from __future__ import annotations

from pathlib import PurePath


def _mirrored(*folders):
    """The folders of the tests mirror the packages."""
    return tuple(f"{top}/{folder}" for folder in folders for top in ("src/ourodb", "tests"))


FOLDERS = {
    "wheel": (
        *("setup.py", "mypyc.ini", "MANIFEST.in", "src/ourodb/include/"),
        *("deploy/compiled.txt", "deploy/lookups.py", "deploy/wheels.py"),
        *("tests/deploy/installed.py", "tests/deploy/oldest.py", "tests/deploy/lookups_probe.c"),
        *("tests/deploy/test_lookups.py", "tests/deploy/test_wheels.py", "tests/test_compiled_modules.py"),
    ),
    "sql": (*_mirrored("postgres/", "replication/kv/"), "tests/test_extension_style.py"),
    "backup": (
        *_mirrored("backup/", "connectors/moving/"),
        *("tests/postgres/moving/", "tests/postgres/standby/", "tests/postgres/faults/test_lost_cluster.py"),
        *(
            "tests/postgres/test_archiver.py",
            "tests/postgres/test_backup.py",
            "tests/postgres/test_replay.py",
        ),
    ),
    "core": (
        *_mirrored("base/", "storage/", "cluster/", "node/", "sim/", "replication/"),
        *("tests/durability/", "tests/soak/"),
    ),
    "cql": (
        *_mirrored("cql/", "query/", "sql/", "connectors/", "replication/ring/"),
        *("tests/goldens/", "tests/clients/", "tests/hostile/"),
    ),
    "operations": (
        *_mirrored("cli/", "server/", "client/"),
        *("deploy/", "demo/", "docs/", "benchmarks/"),
        *("README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"),
        *("tests/deploy/", "tests/demo/", "tests/manual/", "tests/testing/"),
        *("tests/long/", "tests/harness/test_", "tests/test_style.py"),
    ),
}
"""The beginnings of each area's paths. The longest that fits a path counts."""
AREAS = tuple(FOLDERS)
RESTING_ON = {"core": ("sql", "backup"), "sql": ("backup",)}
"""The areas that a change in another area's code can break too."""


def area_of(path):
    """None: the table doesn't know the path."""
    fitting = [(len(start), area) for area in AREAS for start in FOLDERS[area] if path.startswith(start)]
    return max(fitting)[1] if fitting else None


def is_test(path):
    return path.startswith("tests/") and PurePath(path).match("test_*.py")


def chosen_by(paths):
    """The areas to run after a change of these paths, in the table's order."""
    chosen = set()
    for path in paths:
        area = area_of(path)
        if area is None:
            return list(AREAS)
        chosen.add(area)
        if not is_test(path):
            chosen.update(RESTING_ON.get(area, ()))
        if path.startswith("src/"):
            chosen.add("wheel")
    return [area for area in AREAS if area in chosen]
