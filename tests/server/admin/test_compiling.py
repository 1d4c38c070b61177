"""If this fails, ``ouro status`` calls an idle node busy, or overlooks one that compiling would relieve."""

from __future__ import annotations

from ourodb.server.admin.compiling import CompilingAdvice


def test_only_recent_and_lasting_work_makes_a_node_busy() -> None:
    advice, used_s, found = CompilingAdvice(), 0.0, {}
    assert not advice.report()["is_busy"]
    for second in range(100):
        used_s += 0.8 if second <= 50 else 0.02
        advice.add_sample(second, used_s)
        found[second] = advice.report()["cpu_percent"], advice.report()["is_busy"]
    assert [found[second] for second in (3, 50, 99)] == [(None, False), (80, True), (2, False)]
