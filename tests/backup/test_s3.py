"""Backups to a real S3 server, moto's, to which the nodes upload by themselves."""

from __future__ import annotations

import gc
import logging
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.backup.commands import answer, ouro_here
from tests.backup.logged_by_hand import at, in_timeline, logged, put_backup, put_log
from tests.backup.test_archiver import Gateway, job, spans, write
from tests.backup.test_promotion import race, switch_over, with_primary
from tests.harness.keyspaces import keyspace_cql

from ourodb.backup.targets.retention import prune
from ourodb.backup.targets.target import Missing, Target, TargetError
from ourodb.base.limits.backup import TARGET_PART_BYTES
from ourodb.cli.backup.keys import generate, identities_of
from ourodb.testing import cluster

pytestmark = pytest.mark.slow

KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = pytest.importorskip("moto.server").ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    yield "http://{}:{}".format(*server.get_host_and_port())
    server.stop()


@pytest.fixture(autouse=True)
def _only_that_server(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing here, and no node, may find this machine's credentials or ask another address."""
    for name in [
        name for name in os.environ if name.startswith(("AWS_", "FSSPEC_")) or "proxy" in name.lower()
    ]:
        monkeypatch.delenv(name)
    variables = {
        **dict.fromkeys(KEYS, "made-up"),
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG"), os.devnull),
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    system = pytest.importorskip("s3fs").S3FileSystem
    if not system().exists("bucket"):
        system().mkdir("bucket")
    system.clear_instance_cache()


@pytest.mark.parametrize("kind", ["plain", "encrypted"])
def test_nodes_upload_and_are_restored(kind: str, tmp_path: Path) -> None:
    key = str(tmp_path / "key")
    to, identity = (["--encrypt-to", generate(key)], ["--identity", key]) if kind == "encrypted" else ([], [])
    address, pictures = f"s3://bucket/{kind}/shop", {number: os.urandom(300_000) for number in range(70)}
    with cluster(nodes=2, options=["--memtable-mb=64"]) as ring:
        session, data = ring.session, str(ring.nodes[0].data)
        session.execute(keyspace_cql("shop", 1))
        session.execute("CREATE TABLE shop.pictures (id int PRIMARY KEY, picture blob)")
        insert = session.prepare("INSERT INTO shop.pictures (id, picture) VALUES (?, ?)")
        for row in pictures.items():
            session.execute(insert, row)
        first = answer(ouro_here("backup", f"{address}/", *to, "--data", data, "--json"))
        assert (len(first["nodes"]), first["warnings"]) == (2, [])
        target = Target(address)
        largest = max(target.read(first["name"]).objects.values(), key=lambda file: file.size)
        assert largest.size > TARGET_PART_BYTES
        target.put(largest.object, bytes(largest.size))
        assert ouro_here("backup", "verify", address).returncode == 1
        second = answer(ouro_here("backup", address, *to, "--data", data, "--json"))
        assert second["uploaded_bytes"] < 100_000
        assert answer(ouro_here("backup", "verify", address, *identity, "--json"))["whole"] == [
            first["name"],
            second["name"],
        ]

        session.execute("DROP TABLE shop.pictures")
        answer(ouro_here("restore", address, *identity, "--into", data, "--json"))
        assert dict(map(tuple, session.execute("SELECT id, picture FROM shop.pictures"))) == pictures


@pytest.mark.parametrize("size", [10, TARGET_PART_BYTES + 10])
def test_an_upload_that_fails_leaves_nothing(size: int) -> None:
    def content() -> Iterator[bytes]:
        yield bytes(size)
        raise KeyboardInterrupt

    target = Target("s3://bucket/interrupted")
    with pytest.raises(KeyboardInterrupt):
        target.put("objects/1/a", content())
    gc.collect()
    assert target.list("objects") == {}
    with pytest.raises(Missing):
        target.get("objects/1/a")


def test_a_missing_bucket_is_named() -> None:
    done = ouro_here("backup", "list", "s3://absent/x")
    assert (done.returncode, "there is no bucket absent; create it first" in done.stderr) == (2, True)


def test_missing_credentials_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in KEYS:
        monkeypatch.delenv(name)
    done = ouro_here("backup", "list", "s3://bucket/x")
    assert (done.returncode, "set AWS_ACCESS_KEY_ID" in done.stderr) == (2, True)


def test_markers_of_folders_are_no_files() -> None:
    system = pytest.importorskip("s3fs").S3FileSystem(skip_instance_cache=True)
    for key in ("objects/", "objects/000001-ab/", "objects/000001-ab/cd"):
        system.call_s3("put_object", Bucket="bucket", Key=f"marked/{key}", Body=b"")
    assert Target("s3://bucket/marked").list("objects") == {"objects/000001-ab/cd": 0}


@pytest.mark.parametrize(
    ("code", "advice"), [("AccessDenied", "allow s3:DeleteObject"), ("ExpiredToken", "refuses the cred")]
)
def test_a_refusal_names_what_is_lacking(code: str, advice: str, monkeypatch: pytest.MonkeyPatch) -> None:
    from botocore.exceptions import ClientError
    from s3fs.errors import translate_boto_error

    def refuse(path: str) -> None:
        raise translate_boto_error(ClientError({"Error": {"Code": code, "Message": "No"}}, "DeleteObject"))

    target = Target("s3://bucket/x")
    monkeypatch.setattr(target._files._at("")[0], "rm_file", refuse)
    with pytest.raises(TargetError, match=advice):
        target.delete("a")


@pytest.mark.parametrize("kind", ["plain", "encrypted"])
def test_the_change_log_is_written_and_found_again(kind: str, tmp_path: Path) -> None:
    address, key, gateway = f"s3://bucket/log-{kind}", str(tmp_path / "key"), Gateway()
    recipients = (generate(key),) if kind == "encrypted" else ()
    gateway.step_us *= 200
    write(job(address, gateway, recipients=recipients), gateway, 2)
    write(job(address, gateway, recipients=recipients, checked_us=gateway.now_us - 1), gateway, 1)
    target = Target(address, identities_of([key]) if recipients else None)
    assert spans(address, target) == [(0, 2_000), (2_000, 4_000), (4_000, 6_000)]


@pytest.mark.parametrize("kind", ["plain", "encrypted"])
def test_the_change_log_is_pruned(kind: str, tmp_path: Path) -> None:
    target, view = Target(f"s3://bucket/pruned-{kind}"), in_timeline(1)
    keys = [generate(str(tmp_path / "key"))] if kind == "encrypted" else []
    put_log(target, view, range(0, 81, 10), keys)
    for hour in (5, 25, 45, 65):
        put_backup(target, view, hour, keys)
    before = sum(target.list("log").values())
    pruned = prune(target, 0, lambda: at(100))
    assert logged(target, view) == (20, 80)
    assert pruned.deleted_bytes == before - sum(target.list("log").values())


def test_only_the_first_exclusive_write_counts() -> None:
    target = Target("s3://bucket/exclusive")
    assert [target.put_new("a/b", content) for content in (b"first", b"second")] == [True, False]
    assert target.get("a/b") == b"first"


def test_of_two_standbys_only_one_takes_over(monkeypatch: pytest.MonkeyPatch) -> None:
    race(with_primary("s3://bucket/race"), monkeypatch)


def test_a_living_primary_fences_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    switch_over(with_primary("s3://bucket/switchover"), monkeypatch)
