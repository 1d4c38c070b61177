"""Gives mypyc's C the inline caches of lookups.h, and the functions of shortcuts.h.

setup.py runs it before the compiler. Code that no pattern matches stays as it is, and is only slower.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

HEADERS: Final = Path(__file__).resolve().parent.parent / "src" / "ourodb" / "include"
TESTED_PYTHONS: Final = {(3, 14)}
"""The versions that CI compiles. The caches read CPython's private fields and rely on the GIL, so other versions get
mypyc's code unchanged."""

_NAME: Final = r" +(?P<name>cpy_r_r\d+) = (?P<text>CPyStatics\[(?P<number>\d+)\]);.*\n"
_GLOBALS: Final = r" +(?P<dict>cpy_r_r\d+) = CPyStatic_(?P<module>\w+)___globals;\n"
_RESULT: Final = r" +cpy_r_\w+ = "
_LINES: Final = r"(?: .*\n|CPyL.*\n)"
REWRITES: Final = (
    (
        rf"(?P<head>{_GLOBALS}{_NAME}{_RESULT})CPyDict_GetItem\((?P=dict), (?P=name)\)",
        r"global_at(&site_\g<module>_\g<number>, \g<dict>, &\g<text>)",
    ),
    (
        rf"(?P<head>{_NAME}{_RESULT})CPyObject_GetAttr\((?P<object>\w+), (?P=name)\)",
        r"AT_SITE(attribute_at, \g<object>, &\g<text>)",
    ),
    (
        rf"(?P<head>{_NAME}{_LINES}{{0,4}}?{_RESULT})PyObject_SetAttr\((?P<object>\w+), (?P=name), (?=cpy_r_)",
        r"AT_SITE(store_at, \g<object>, &\g<text>, ",
    ),
    (
        rf"(?P<head>{_NAME}{_LINES}{{2,24}}?{_RESULT})PyObject_VectorcallMethod\((?P=name),",
        r"AT_SITE(call_at, &\g<text>,",
    ),
)
"""Only a constant name gets a site, and a module's uses of a global share one. A register is assigned once."""

SHORTCUTS: Final = {
    "PyObject_Vectorcall": "call_object",
    "PyObject_IsTrue": "truth_of",
    "PyObject_RichCompare": "compare_objects",
    "PyList_Append": "append_item",
    "CPyTagged_Multiply": "PRODUCT_OF",
    "PyDict_Size": "PyDict_GET_SIZE",
}
RARE: Final = (
    "CPy_AddTraceback",
    "CPy_AttributeError",
    "CPy_TypeError",
    "CPy_TypeErrorTraceback",
    "CPyTagged_IsEq_",
    "CPyTagged_IsLt_",
)
"""Of errors and of integers beyond 62 bits. The compiler moves their callers' branches out of the way."""

_PARSING: Final = re.compile(
    r'(?P<head>CPyArg_Parser parser = \{"[O|]*:.*\n(?: +PyObject \*obj_.*\n)* +if \(!)'
    r"(?P<call>CPyArg_ParseStackAndKeywords\w+\(args, nargs, kwnames, &parser(?P<targets>(?:, &obj_\w+)*)\))"
)


def _taking_positions(found: re.Match[str]) -> str:
    """A call that gives all arguments by position needs no parser."""
    targets = found["targets"].split(", &")[1:]
    taken = "".join(f"{target} = args[{at}], " for at, target in enumerate(targets))
    return f"{found['head']}(likely(nargs == {len(targets)} && !kwnames) ? ({taken}1) : {found['call']})"


def with_caches(source: str) -> str:
    for pattern, call in REWRITES:
        source = re.sub(f"(?m)^{pattern}", rf"\g<head>{call}", source)
    for function, shortcut in SHORTCUTS.items():
        source = source.replace(f" = {function}(", f" = {shortcut}(")
    sites = dict.fromkeys(re.findall(r"global_at\(&(site_\w+)", source))
    includes, _, code = _PARSING.sub(_taking_positions, source).partition('_internal_ourodb.h"\n')
    declared = "".join(f"static Site {site};\n" for site in sites)
    return f'{includes}_internal_ourodb.h"\n{declared}{code}'


def add_caches(folder: Path) -> None:
    """Rewrite the modules that mypyc has just generated."""
    if sys.version_info[:2] not in TESTED_PYTHONS:
        return
    header = folder / "__native_internal_ourodb.h"
    # Code reaches a hidden symbol without the library's table.
    lines = [re.sub("(?m)^extern ", 'extern __attribute__((visibility("hidden"))) ', header.read_text())]
    lines += [f"__attribute__((cold)) __typeof__({function}) {function};" for function in RARE]
    header.write_text("\n".join([*lines, f'#include "{HEADERS / "lookups.h"}"\n']))
    for path in folder.glob("__native_ourodb___*.c"):
        path.write_text(with_caches(path.read_text()))
