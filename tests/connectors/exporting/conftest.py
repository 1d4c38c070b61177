import pytest
from tests.connectors.exporting.exports import Keyspace


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="session")
def every_type(node):
    return Keyspace(node).with_every_type()
