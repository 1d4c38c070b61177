"""Both twins of ``usual`` beside the header's layout in the spec. Broken, a client loses requests or their answers."""

import struct
from itertools import accumulate
from random import Random

import pytest
from tests.harness.native import twins

from ourodb.base import limits

pytestmark = pytest.mark.slow

OPCODES = frozenset((7, 10))
BODY_BYTES_MAX = 20
STREAMS = (0, 1, 255, 256, 257, 32_767)
ODD = ({"version": 5}, {"flags": 2}, {"stream": -1}, {"opcode": 5}, {"body": bytes(BODY_BYTES_MAX + 1)})


@pytest.fixture(params=["python", "c"])
def usual(request):
    return twins("ourodb.cql.wire.usual")[request.param == "c"]


def envelope(stream=0, opcode=7, body=b"", version=4, flags=0):
    return bytes((version, flags, *stream.to_bytes(2, signed=True), opcode, *len(body).to_bytes(4))) + body


@pytest.mark.parametrize("odd", ODD)
def test_envelopes_are_taken_up_to_an_odd_or_incomplete_one(usual, odd):
    draw = Random(1)
    sent = [
        (each, draw.choice((7, 10)), draw.randbytes(size))
        for each in STREAMS
        for size in (0, 1, BODY_BYTES_MAX)
    ]
    parts = [b"before", *(envelope(*each) for each in sent)]
    data, ends = b"".join(parts) + envelope(**odd) + envelope(), list(accumulate(map(len, parts)))
    for size in range(ends[0], len(data) + 1):
        taken, whole = [], sum(end <= size for end in ends[1:])
        assert usual.take_expected(data[:size], ends[0], 4, OPCODES, BODY_BYTES_MAX, taken) == ends[whole]
        assert taken == [(stream, opcode, 0, body, None) for stream, opcode, body in sent[:whole]]


def test_neither_an_open_version_nor_a_negative_length_is_expected(usual):
    assert usual.take_expected(envelope(version=0xFF), 0, -1, OPCODES, BODY_BYTES_MAX, []) == 0
    assert usual.take_expected(envelope()[:5] + b"\xff" * 40, 0, 4, OPCODES, 1 << 40, []) == 0


def test_results_and_voids(usual):
    for stream in (*STREAMS, -1):
        for head, rest in (b"", b""), (b"head", b""), (b"", b"8 bytes."), (b"a" * 300, b"b" * 70_000):
            assert usual.result(0x85, stream, head, rest) == envelope(stream, 8, head + rest, 0x85)
    requests = [(stream, 10, 0, b"", None) for stream in STREAMS]
    assert usual.voids(0x84, requests) == b"".join(envelope(each, 8, b"\0\0\0\1", 0x84) for each in STREAMS)
    assert (
        len(usual.voids(0x85, requests[:1] * limits.BUNDLE_REQUESTS_MAX)) <= limits.SEGMENT_PAYLOAD_BYTES_MAX
    )
    with pytest.raises(struct.error):
        usual.result(0x84, 32_768, b"", b"")
