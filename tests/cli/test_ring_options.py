"""A new value of an option must not silently take a ring's protection away."""

import pytest

from ourodb.cli.ring_options import merged
from ourodb.client.local.layout import LayoutError

RULES = "--postgres-settings=ourodb.hba='host all all 127.0.0.1/32 scram-sha-256'"
MEMORY = "--postgres-settings=work_mem=16MB"


def test_new_settings_drop_the_rules_for_logins_only_on_request():
    with pytest.raises(LayoutError, match="--forget postgres-settings"):
        merged([RULES], [MEMORY])
    assert merged([RULES], [MEMORY], ["postgres-settings"]) == (MEMORY,)
    assert RULES in merged([RULES], ["--auth=password"])
