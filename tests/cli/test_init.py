"""A cluster is founded once. If this fails, a node that has lost its disk serves an empty database."""

import shutil

import pytest
from tests.cli import ouro

from ourodb.cli.serve import _configured
from ourodb.errors import ConfigurationProblem


@pytest.mark.parametrize("cores", [1, 2])
def test_a_node_with_an_address_founds_only_where_init_has_run(tmp_path, cores):
    data = tmp_path / "my data"
    options = {"listen": "127.0.0.1", "data": str(data), "cores": cores}
    with pytest.raises(ConfigurationProblem, match=f"ouro init --data '{data}'"):
        _configured(**options)
    assert not data.exists()
    assert ouro("init", "--data", str(data), cwd=tmp_path).returncode == 0
    assert _configured(**options).cores == cores
    shutil.rmtree(data)
    data.mkdir()
    (data / "lost+found").mkdir()
    with pytest.raises(ConfigurationProblem, match="mount its disk"):
        _configured(**options)


def test_a_trial_and_a_node_that_joins_need_no_init(tmp_path):
    assert _configured(data=str(tmp_path)).data_path == tmp_path
    assert _configured(data=str(tmp_path), listen="10.0.0.2", join="10.0.0.1").seeds


def test_init_refuses_a_folder_with_data(tmp_path):
    (tmp_path / "CURRENT").touch()
    done = ouro("init", "--data", str(tmp_path), cwd=tmp_path)
    assert (done.returncode, "isn't empty" in done.stderr) == (1, True)
