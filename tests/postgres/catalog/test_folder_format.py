"""A machine that would misread the stored tuples gets no data folder."""

import pytest

from ourodb.postgres.folder import FolderError, check_format

OWN = {"format": 1, "major": 18, "layout": "64-bit little-endian"}


@pytest.mark.parametrize(
    ("stored", "message"),
    [
        ({"format": 5}, "has format 5"),
        (OWN | {"major": 19}, "of PostgreSQL 19.*pg_dumpall"),
        (OWN | {"layout": "64-bit big-endian"}, "big-endian"),
    ],
)
def test_another_format_is_refused(stored, message):
    check_format(OWN, OWN)
    with pytest.raises(FolderError, match=message):
        check_format(stored, OWN)
