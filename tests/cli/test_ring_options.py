"""If this fails, ``ouro up`` silently opens a ring that asked for logins, or shows its passwords to other users."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ourodb.cli.ring_options import config_of, lost_variables, merged, shown_options
from ourodb.cli.up import Asked, planned
from ourodb.client.local import layout
from ourodb.client.local.layout import LayoutError
from ourodb.client.local.ring import LocalRing


def remembered(folder: Path, *options: str, **asked: Any) -> dict[str, str]:
    layout.save(folder, planned(folder, Asked(options=options, **asked)))
    return config_of(layout.load(folder).options).chosen()


def test_options_stay_until_they_are_named(tmp_path: Path) -> None:
    # Older releases keep the words as they were typed.
    layout.save(tmp_path, layout.spread(1, options=("--auth", "password", "--slow", "7", "--postgres")))
    assert remembered(tmp_path, "--postgres", "0") == {"auth": "password", "slow_ms": "7"}
    assert remembered(tmp_path, "--slow-ms=9") == {"auth": "password", "slow_ms": "9"}
    assert remembered(tmp_path, forget=("--slow-ms,postgres",)) == {"auth": "password"}
    with pytest.raises(LayoutError, match="--forget login: the ring remembers only auth"):
        remembered(tmp_path, forget=("login",))
    assert remembered(tmp_path, "--auth=off") == {}


def test_tls_goes_only_with_its_certificate(tmp_path: Path) -> None:
    remembered(tmp_path, "--tls=optional", tls=True)
    assert set(remembered(tmp_path, forget=("tls",))) == {"tls_cert", "tls_ca"}
    assert remembered(tmp_path, f"--tls-cert={__file__}") == {"tls_cert": __file__}
    remembered(tmp_path, f"--tls-key={__file__}", "--tls-clients=certificate")
    assert set(remembered(tmp_path, tls=True)) == {"tls_cert", "tls_ca", "tls_clients"}
    assert remembered(tmp_path, forget=("tls-cert",)) == {}


def test_another_file_drops_no_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "closed.toml").write_text("auth = 'password'")
    (tmp_path / "open.toml").touch()
    monkeypatch.chdir(tmp_path)
    remembered(tmp_path, "--config=closed.toml")
    monkeypatch.chdir("/")
    with pytest.raises(LayoutError, match="replaces a file that sets auth"):
        remembered(tmp_path, f"--config={tmp_path}/open.toml")
    assert remembered(tmp_path, f"--config={tmp_path}/open.toml", forget=("config",)) == {}


def test_a_restart_misses_a_login_from_the_environment() -> None:
    assert lost_variables(["HOME", "OURO_USER", "OURO_AUTH", "OURO_SLOW_MS"], ["--slow-ms=1"]) == [
        "OURO_AUTH"
    ]


def test_the_password_stays_and_is_not_shown(tmp_path: Path) -> None:
    remembered(tmp_path, "--postgres-password", "sesame", postgres=True)
    remembered(tmp_path, forget=("postgres",))
    options = layout.load(tmp_path).options
    assert config_of(options).postgres_password == "sesame"
    assert shown_options(options) == "--postgres-password=..."


def test_an_older_rings_files_are_closed_and_no_others(tmp_path: Path) -> None:
    remembered(tmp_path)
    (tmp_path / "node1").mkdir()
    for name in ("ring.json", "node1", "node1.log", "node3.log.1", "ca.pem", "notes.log"):
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o755)
    with LocalRing.load(tmp_path).held():
        assert {path.name for path in tmp_path.iterdir() if path.stat().st_mode & 0o077} == {
            "ca.pem",
            "notes.log",
        }


def test_new_settings_drop_the_rules_for_logins_only_on_request():
    rules = "--postgres-settings=ourodb.hba='host all all 127.0.0.1/32 scram-sha-256'"
    memory = "--postgres-settings=work_mem=16MB"
    with pytest.raises(LayoutError, match="--forget postgres-settings"):
        merged([rules], [memory])
    assert merged([rules], [memory], ["postgres-settings"]) == (memory,)
    assert rules in merged([rules], ["--auth=password"])
