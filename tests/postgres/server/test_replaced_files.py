"""An upgrade replaces the files under a node of 0.3.0. If this fails, the node does not say what to do."""

import subprocess
import sys

import pytest
from tests.harness.released import RELEASE_4, sources

from ourodb import __version__
from ourodb.base.children import child_command

AS_THE_RELEASE_DOES = """
import msgspec, ourodb
from ourodb.server.postgres import account, launch, warden
print(warden.ENTRY)
print(msgspec.json.encode(launch.Launch(ourodb.__version__, 1, "", "", account.find_account(""), {}, {}, "")).decode())
"""


@pytest.mark.slow
def test_the_child_that_it_starts_by_name_asks_for_a_restart(tmp_path):
    environment = {"PYTHONPATH": str(sources(tmp_path, RELEASE_4))}
    said = subprocess.check_output([sys.executable, "-c", AS_THE_RELEASE_DOES], env=environment, text=True)
    entry, launch = said.splitlines()
    child = subprocess.run(
        child_command((), entry=entry), input=launch, capture_output=True, text=True, check=False
    )
    assert (
        child.stderr == f"FATAL:  OuroDB {__version__} was installed under this node of 0.3.0; restart it\n"
    )
