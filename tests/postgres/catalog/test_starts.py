"""A server that must not start says why and what to do, and harms nothing. One that is locked has a way back."""

import json
import os
import shlex
import signal
import subprocess
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.catalog.servers import open_store, problem_of
from tests.postgres.rings import postgres_ring

from ourodb.postgres.account import options_of_trial
from ourodb.postgres.folder import FORMAT_KEY
from ourodb.postgres.library import header_folders
from ourodb.testing.process import RingError, until
from ourodb.testing.ring import Ring

PATCH = """
#include "postgres.h"
#include "utils/fmgroids.h"
#include "utils/fmgrtab.h"
#include <sys/mman.h>
#include <unistd.h>

__attribute__((constructor)) static void change_nextval(void) {
    void *entry = (void *)&fmgr_builtins[fmgr_builtin_oid_index[F_NEXTVAL]].func;
    mprotect((void *)TYPEALIGN_DOWN(getpagesize(), entry), getpagesize(), PROT_READ | PROT_WRITE);
    *(volatile PGFunction *)entry = NULL;
}
"""


@pytest.fixture
def other_build(postgres_programs):
    """A PostgreSQL 18 with another nextval. Its initdb has checksums, which tell its image from ours."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        # conda-forge's headers ask for this one, which newer C libraries lack.
        (folder / "xlocale.h").touch()
        includes = [f"-I{path}" for path in (*header_folders(postgres_programs), folder)]
        compiler = ["cc", "-shared", "-fPIC", *includes, "-o", folder / "patch.so", "-xc", "-"]
        subprocess.run(compiler, input=PATCH, text=True, check=True)
        commands = {
            "postgres": f'LD_PRELOAD="$LD_PRELOAD {folder}/patch.so" exec PROGRAM "$@"',
            "initdb": 'exec PROGRAM "$@" --data-checksums',
        }
        for program in postgres_programs.iterdir():
            command = commands.get(program.name, 'exec PROGRAM "$@"')
            (folder / program.name).write_text(
                f"#!/bin/sh\n{command.replace('PROGRAM', shlex.quote(str(program)))}"
            )
        for path in (folder, *folder.iterdir()):
            path.chmod(0o755)
        yield folder


def restart(node, *options):
    assert node.stop() == 0
    node.extra_options = options
    node.start()


def test_the_extension_refuses_another_build_before_anything_is_stored(other_build):
    with closing(Ring(1, postgres=True)) as ring:
        (node,) = ring.nodes
        node.extra_options = (f"--postgres-bin={other_build}",)
        with pytest.raises(RingError, match="doesn't serve"):
            ring.start()
        problem = problem_of(node)
        restart(node)
        ring.wait_for_postgres()
        assert ring.psql("SHOW data_checksums") == "off"
        assert problem == (
            "OuroDB's extension was not built for this PostgreSQL, and `ouro install-postgres` fetches one that fits:"
            " its built-in function nextval_oid differs"
        )


def test_data_of_another_major_version_gets_no_server(postgres_programs, tmp_path):
    with postgres_ring() as ring:
        (node,) = ring.nodes
        ring.psql("CREATE TABLE t AS SELECT 7")
        answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        with open_store(ring) as store:
            store.commit({FORMAT_KEY: json.dumps(json.loads(store.get(FORMAT_KEY)) | {"major": 19}).encode()})
        os.kill(node.postgres_pid, signal.SIGQUIT)
        problem = problem_of(node)
        assert problem.startswith("the data is of PostgreSQL 19")
        assert problem.endswith("with pg_dumpall")
        answer(ouro_here("restore", str(tmp_path), *home(ring), "--replace", "--json"))
        until(lambda: node.postgres_pid, node.last_words, pause_s=0.1)
        assert ring.psql("TABLE t") == "7"


def test_a_new_password_lets_the_superuser_in_again(postgres_programs):
    with postgres_ring() as ring:
        (node,), url = ring.nodes, ring.postgres_url()
        ring.psql(
            "CREATE USER ann SUPERUSER; SET SESSION AUTHORIZATION ann",
            "ALTER ROLE postgres RENAME TO boss; ALTER ROLE boss NOLOGIN VALID UNTIL '2020-01-01'",
            "ALTER DATABASE template0 IS_TEMPLATE false",
            "DROP DATABASE template0",
            'ALTER DATABASE template1 RENAME TO "-ö"',
        )
        restart(node, "--postgres-password=new", *options_of_trial())
        until(lambda: node.postgres_pid or node.status()["postgres"]["failed_starts"], pause_s=0.1)
        assert (
            ring.psql("SELECT system_user", url=url.replace("postgres@", "boss:new@")) == "scram-sha-256:boss"
        )
