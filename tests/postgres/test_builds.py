"""The checks of C are really on. If this fails, other tests pass over faults of the extension."""

import re
import subprocess

import pytest
from tests.postgres.builds import ANALYSER, ASSERTIONS

from ourodb.errors import ConfigurationProblem
from ourodb.postgres.library import SOURCES, build, header_folders

STRUCTURE = re.compile(r"^(?:typedef )?(?:struct|union)[\w ]*\s*\{.*?^\}.*?;", re.MULTILINE | re.DOTALL)


def test_assertions_move_no_field_of_the_server(postgres_programs, tmp_path):
    """The stock server has none, and shares its structures with the extension."""
    folders = header_folders(postgres_programs)
    texts = "".join(path.read_text() for path in SOURCES.rglob("*.[ch]"))
    names = sorted(set(re.findall(r'#include "(.*)"', texts)))
    includes = "".join(
        f'#include "{name}"\n' for name in ["postgres.h", *names] if (folders[0] / name).exists()
    )
    (tmp_path / "xlocale.h").touch()

    def structures(*flags):
        command = ["cc", "-E", "-P", *flags, *(f"-I{folder}" for folder in (*folders, tmp_path)), "-"]
        return set(STRUCTURE.findall(subprocess.check_output(command, input=includes, text=True)))

    stock, checking = structures(), structures(ASSERTIONS)
    # Only the server has instances of these, and the new field comes last.
    longer = ("JumbleState", "MemoryContextMethods")
    for name, before, after in zip(longer, sorted(stock - checking), sorted(checking - stock), strict=True):
        assert after.startswith(before.removesuffix(f"}} {name};"))


@pytest.mark.parametrize(
    ("source", "warning"),
    [
        ("int f(void) { return 0; }", "missing-prototypes"),
        ("int a; int main(void) { int a = 0; return a; }", "shadow"),
        ("int main(void) { int *a = 0; return *a; }", "analyzer-null-dereference"),
    ],
)
def test_the_analysis_fails_at_a_warning(postgres_programs, tmp_path, source, warning):
    (tmp_path / "wrong.c").write_text(source)
    with pytest.raises(ConfigurationProblem, match=f"-Werror={warning}"):
        build(ANALYSER, header_folders(postgres_programs), tmp_path / "cache", tmp_path)
