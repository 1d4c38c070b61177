"""Builds the programs that use the drivers of other languages."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.clients import output_of
from tests.harness.kafka import FRUGAL

HERE = Path(__file__).parent
PATIENT = [
    f"-Ddatastax-java-driver.{name}=60s"
    for name in (
        "basic.request.timeout",
        "advanced.connection.init-query-timeout",
        "advanced.metadata.schema.request-timeout",
    )
]
"""Java's driver 4 waits two seconds for the schema, and then goes on without one."""
Build = Callable[[Path], Sequence[str | Path]]
"""Makes a program in a folder of its own; the command that runs it."""


def java(name: str | Path) -> Build:
    def build(folder: Path) -> Sequence[str | Path]:
        copy = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={folder}"]
        output_of(copy, HERE / name, MAVEN_OPTS=" ".join([os.environ.get("MAVEN_OPTS", ""), *FRUGAL]))
        classes = ("-cp", f"{folder}:{folder}/*")
        javac = [
            "javac",
            *(f"-J{option}" for option in FRUGAL),
            "--release",
            "25",
            "-proc:none",
            "-encoding",
            "UTF-8",
        ]
        output_of([*javac, *classes, "-d", folder, "Main.java"], HERE / name)
        return ["java", *FRUGAL, *PATIENT, *classes, "Main"]

    return build


def javascript(folder: Path, sources: Path = HERE / "node") -> Sequence[str | Path]:
    shutil.copytree(sources, folder, dirs_exist_ok=True)
    output_of(["npm", "install", "--prefer-offline", "--no-audit", "--no-fund"], folder)
    return ["node", folder / "main.js"]
