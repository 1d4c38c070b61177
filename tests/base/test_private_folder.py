"""If this fails, other users of the machine can read a node's rows."""

import pytest

from ourodb.base.private_folder import make_private
from ourodb.errors import StoreError


def test_a_new_folder_and_an_open_one_are_closed(tmp_path):
    (tmp_path / "open").mkdir()
    (tmp_path / "open").chmod(0o775)
    for folder in (tmp_path / "open", tmp_path / "new" / "data"):
        make_private(folder)
        assert folder.stat().st_mode & 0o777 == 0o700


def test_a_folder_of_all_users_is_refused_and_stays_open(tmp_path):
    tmp_path.chmod(0o1777)
    with pytest.raises(StoreError, match="name a folder inside it"):
        make_private(tmp_path)
    assert tmp_path.stat().st_mode & 0o7777 == 0o1777
