"""What the options of a node mean for its PostgreSQL; none is started.

If this fails, a server lets strangers in, runs as root, or loses a setting that keeps its rows in the cluster.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from ourodb.base.addresses import postgres_url
from ourodb.cli import up
from ourodb.client.local import layout
from ourodb.config import Config, load
from ourodb.errors import ConfigurationProblem
from ourodb.postgres import programs
from ourodb.postgres.installation import Installation
from ourodb.postgres.settings import cache_mb, chosen_settings, login_rules


def test_only_loopback_is_trusted() -> None:
    assert login_rules(Config()) == "hostnossl all all 127.0.0.0/8 trust\nhostnossl all all ::1/128 trust\n"


@pytest.mark.parametrize(
    ("options", "rules"),
    [
        ({}, ["hostnossl all all all md5"]),
        ({"tls_cert": "c"}, ["hostssl all all all md5"]),
        (
            {"tls_cert": "c", "tls_clients": "certificate"},
            ["hostssl all all all md5 clientcert=verify-ca"],
        ),
        (
            {"tls_cert": "c", "tls": "optional"},
            ["hostssl all all all md5", "hostnossl all all all md5"],
        ),
    ],
)
def test_with_a_password_no_login_is_trusted(options: dict[str, str], rules: list[str]) -> None:
    assert login_rules(Config(postgres_password="p", **options)).splitlines() == rules


@pytest.mark.parametrize("options", [{"listen": "0.0.0.0"}, {"listen": "::"}, {"auth": "password"}])
def test_a_node_that_needs_passwords_needs_the_superusers(options: dict[str, str]) -> None:
    with pytest.raises(ConfigurationProblem, match="--postgres-password @FILE"):
        login_rules(Config(**options))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"postgres_password": "@/dev/null"}, "an empty file"),
        ({"postgres_password": "@/no/such/file"}, "can't be read"),
        ({"postgres_settings": "Restart_After_Crash=on"}, "sets restart_after_crash itself"),
        ({"postgres_settings": "shared_preload_libraries=auto_explain,pg_cron"}, "can only be"),
        ({"postgres_settings": "shared_preload_libraries="}, "can only be pg_stat_statements"),
        ({"postgres_settings": "ourodb.seat=1"}, "sets ourodb.seat itself"),
        ({"postgres_settings": "hba-file=x"}, "isn't NAME=VALUE"),
        ({"postgres_settings": "work_mem = 1MB"}, "isn't NAME=VALUE"),
        ({"postgres_settings": "search_path='a"}, "no closing quotation"),
        ({"postgres_user": "root"}, "never runs as root"),
        ({"postgres_user": "no-such-user"}, "doesn't list"),
        ({"postgres_bin": "/no/such/folder"}, "no program 'postgres'.*ouro install-postgres"),
    ],
)
def test_a_wrong_option_is_refused_at_the_start(options: dict[str, str], message: str) -> None:
    with pytest.raises(ConfigurationProblem, match=message):
        Installation(Config(**options), None)


def test_options_come_from_a_file_and_the_environment(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text('postgres-settings = """\nwork_mem=8MB\nDateStyle=\'ISO, DMY\'\n"""')
    config = load({}, {"OURO_POSTGRES": "5433", "OURO_POSTGRES_PASSWORD": "hunter2"}, str(file))
    assert config.postgres == 5433
    assert chosen_settings(config.postgres_settings, ()) == {"work_mem": "8MB", "datestyle": "ISO, DMY"}
    assert "hunter2" not in str([config.settings(), config.chosen()])


def test_another_major_version_is_passed_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "postgres"
    program.write_text("#!/bin/sh\necho 'postgres (PostgreSQL) 17.2'")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "MACHINE_CACHE", tmp_path / "cache")
    monkeypatch.setattr(programs, "SYSTEM_FOLDERS", ())
    with pytest.raises(ConfigurationProblem, match=r"PostgreSQL 18 wasn't found\. `ouro install-postgres`"):
        programs.find_programs()
    with pytest.raises(ConfigurationProblem, match="has PostgreSQL 17"):
        programs.find_programs(str(tmp_path))
    program.write_text(program.read_text().replace("17", "18"))
    assert programs.find_programs() == tmp_path


def test_the_url_has_all_hosts_and_a_timeout() -> None:
    url = postgres_url(["a:1", "[::1]:2"], "my shop", "ann:p@ss", sslrootcert="/a b")
    waits = "connect_timeout=3&keepalives_idle=5&keepalives_interval=2&tcp_user_timeout=30000"
    assert url == f"postgresql://ann:p%40ss@a:1,[::1]:2/my%20shop?{waits}&sslrootcert=/a%20b"


def test_a_ring_keeps_its_postgres_until_it_is_turned_off(tmp_path: Path) -> None:
    for asked, port in (
        (up.Asked(), 0),
        (up.Asked(postgres=True), 5432),
        (up.Asked(postgres_port=5433), 5433),
        (up.Asked(postgres=True), 5433),
        (up.Asked(options=("--slow-ms=9",)), 5433),
        (up.Asked(options=("--postgres", "0")), 0),
        (up.Asked(), 0),
    ):
        plan = up.planned(tmp_path, asked)
        assert up.check_options(plan.options).postgres == port
        layout.save(tmp_path, plan)


@pytest.mark.slow
def test_a_node_without_the_option_imports_nothing_that_starts_a_server() -> None:
    program = (
        "import sys, ourodb.cli.serve, ourodb.server.main; print('ourodb.postgres.programs' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"


@pytest.mark.parametrize(
    ("machine_mb", "memory_mb", "row_cache_mb", "expected"),
    [(8_192, 0, 128, 128), (8_192, 0, 4_096, 512), (5_120, 4_096, 1_202, 128), (1 << 17, 0, 2_048, 1_024)],
)
def test_the_cache_fits_beside_the_node(monkeypatch, machine_mb, memory_mb, row_cache_mb, expected):
    monkeypatch.setattr("ourodb.postgres.settings.memory_bytes", lambda: machine_mb << 20)
    assert cache_mb(Config(memory_mb=memory_mb, row_cache_mb=row_cache_mb)) == expected
