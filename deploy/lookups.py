"""Gives the look-ups in mypyc's C the inline caches of src/ourodb/lookups.h. setup.py runs it before the compiler."""

from __future__ import annotations

import re
import sysconfig
from pathlib import Path
from typing import Final

HEADER: Final = Path(__file__).resolve().parent.parent / "src" / "ourodb" / "lookups.h"

_NAME: Final = r" +(?P<name>cpy_r_r\d+) = CPyStatics\[\d+\];.*\n"
_GLOBALS: Final = r" +(?P<dict>cpy_r_r\d+) = CPyStatic_\w+___globals;\n"
_RESULT: Final = r" +cpy_r_\w+ = "
REWRITES: Final = (
    (rf"(?P<head>{_GLOBALS}{_NAME}{_RESULT})CPyDict_GetItem\((?=(?P=dict), (?P=name)\))", "global_at"),
    (rf"(?P<head>{_NAME}{_RESULT})CPyObject_GetAttr\((?=\w+, (?P=name)\))", "attribute_at"),
    (rf"(?P<head>{_NAME}(?:.*\n){{2,24}}?{_RESULT})PyObject_VectorcallMethod\((?=(?P=name),)", "call_at"),
)
"""Only a constant name gets a site. A register is assigned once in its function."""


def with_caches(source: str) -> str:
    for pattern, function in REWRITES:
        source = re.sub(f"(?m)^{pattern}", rf"\g<head>AT_SITE({function}, ", source)
    return source


def add_caches(folder: Path, group: str) -> None:
    """Rewrite the modules of a group that mypyc has just generated. The sites rely on the GIL."""
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return
    with (folder / f"__native_internal_{group}.h").open("a") as header:
        header.write(HEADER.read_text())
    for path in folder.glob(f"__native_{group}___*.c"):
        path.write_text(with_caches(path.read_text()))
