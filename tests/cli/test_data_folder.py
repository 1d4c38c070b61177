"""Commands that name the data folder of one node.

Were these to fail, a command would find no node that listens elsewhere or speaks TLS, or would change another cluster.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest
from tests.cli import ouro, refused, said
from tests.harness.nodes import NodeProcess

from ourodb.base.contact import CONTACT
from ourodb.cli import admin
from ourodb.client.credentials import CA
from ourodb.client.local.authority import NODE, make_authority
from ourodb.client.local.residents import Resident

pytestmark = pytest.mark.slow


def test_a_node_is_found_wherever_it_listens_with_its_tls_and_secret(tmp_path: Path) -> None:
    files = tmp_path / "files"
    files.mkdir()
    make_authority(files, ["127.0.0.7"])
    (files / "key").write_text("kept elsewhere")
    tls = (f"--tls-cert={files / NODE}", f"--tls-ca={files / CA}", "--tls-clients=certificate")
    node = NodeProcess(
        tmp_path / "ouro-data", *tls, f"--secret=@{files / 'key'}", "--auth=password", host="127.0.0.7"
    ).start()
    data = f"--data={node.data}"
    try:
        assert "ann is a user now" in said(ouro("user", "add", "ann", "--password=x", data, cwd=files))
        roles = ouro("--user=ann", "--password=x", "shell", data, "-e", "LIST ROLES", cwd=files)
        assert " ann " in said(roles)
        answer = json.loads(said(ouro("snapshot", "s", data, "--json", cwd=files)))
        (made,) = answer.pop("snapshots")
        assert made == {"admin": made["admin"], **answer}, "programs read the fields of one node's answer"
        assert answer["name"] == "s"
        assert "restored no keyspace" in said(ouro("restore", made["path"], "--into", node.data, cwd=files))
        here = ouro("status", "--json", cwd=tmp_path)
        assert (json.loads(here.stdout)["data"], here.stderr) == (str(node.data), "(the node in ouro-data)\n")
    finally:
        node.stop()
    other = NodeProcess(
        tmp_path / "other", host=node.host, port=node.port, admin_port=node.admin_port
    ).start()
    try:
        assert "doesn't run; start it: ouro serve --data" in refused(ouro("snapshot", "s", data, cwd=files))
        assert not (other.data / "snapshots").exists()
    finally:
        other.stop()


def test_a_node_without_a_contact_file_is_asked_only_if_it_has_the_folder(tmp_path: Path) -> None:
    """Such a node doesn't write down where it listens, so commands try the usual address."""
    node = NodeProcess(tmp_path / "node").start()
    try:
        (node.data / CONTACT).unlink()
        guess = Resident(node.data, node.host, node.port, node.admin_port, is_guessed=True)
        admin._check_guess(guess)
        with pytest.raises(admin.AdminError, match=r"where it listens.*add --admin HOST:PORT"):
            admin._check_guess(replace(guess, data=tmp_path / "another"))
    finally:
        node.stop()
    with pytest.raises(admin.AdminError, match="where it listens"):
        admin._check_guess(guess)
    assert "doesn't run; start it" in refused(ouro("status", "--data", node.data, cwd=tmp_path))
