"""Backends that share timestamp requests. If this fails, a deposed server answers from its cache, or one backend stops
all.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from ourodb.postgres import library

pytestmark = pytest.mark.slow

BASE = Path(library.__file__).with_name("extension") / "base"
RULE = "(state % TURN == ASKING ? TURN : 0)"


def output_of(driver: str, right: str, wrong: str, programs: Path, folder: Path) -> str:
    """Run a program of this folder, with one text of timestamp_requests.c replaced."""
    text = (BASE / "timestamp_requests.c").read_text()
    assert right in text
    (folder / "base").mkdir()
    (folder / "base/timestamp_requests.c").write_text(text.replace(right, wrong))
    (folder / "xlocale.h").touch()
    headers = [f"-idirafter{each}" for each in (folder, BASE, *library.header_folders(programs))]
    source, program = Path(__file__).with_name(driver), folder / "driver"
    subprocess.run(["cc", *library.FLAGS, *headers, source, "-o", program], check=True)
    return subprocess.check_output([program], text=True)


@pytest.mark.parametrize("has_rule", [True, False])
def test_each_gets_a_timestamp_request_that_left_after_it_came(postgres_programs, tmp_path, has_rule):
    output = output_of("timestamp_races.c", RULE, RULE if has_rule else "0", postgres_programs, tmp_path)
    calls, requests, stale = map(int, output.split())
    assert requests < calls
    assert (stale == 0) == has_rule


@pytest.mark.parametrize(
    ("right", "wrong", "missed"),
    [
        ("", "", {}),
        ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC", {"suspended": 0}),
        ("&turns->left_ns, left_ns", "&turns->left_ns, timestamp_requests_now_ns()", {"delayed": 0}),
    ],
    ids=["right", "clock_stops_in_suspension", "age_counts_from_answer"],
)
def test_stale_reads_share_one_request_once_the_last_is_too_old(
    postgres_programs, tmp_path, right, wrong, missed
):
    lines = output_of("request_ages.c", right, wrong, postgres_programs, tmp_path).splitlines()
    requests = {schedule: int(count) for schedule, count in map(str.split, lines)}
    assert requests == {"first": 1, "young": 0, "old": 1, "suspended": 1, "delayed": 1} | missed
