"""If this fails, a certificate expires unannounced, or operators are warned of one that nothing depends on."""

from __future__ import annotations

import pytest

from ourodb.client.local import authority
from ourodb.client.local.authority import OF_NODES, Signed, issue, new_authority
from ourodb.server.net.expiry import ClientExpiry, Expiry, expiries
from ourodb.server.security import expiry_warnings

DAY_S = 86_400
ROOT, OTHER = new_authority("root"), new_authority("other")
MIDDLE = new_authority("middle", ROOT)
NODE = issue(MIDDLE, "db1", ["localhost"], OF_NODES, 90)
DAMAGED = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def pem(*certificates: Signed) -> bytes:
    return b"".join(one.public for one in certificates)


@pytest.mark.parametrize(
    ("chain", "trusted", "verifies_clients", "names"),
    [
        (pem(NODE, MIDDLE) + NODE.secret, pem(OTHER, ROOT), False, "db1 middle root"),
        (pem(NODE, MIDDLE), pem(OTHER, ROOT), True, "db1 middle root other"),
        (pem(NODE, MIDDLE, ROOT), pem(MIDDLE), False, "db1 middle"),
        (pem(NODE, MIDDLE, ROOT), b"", False, "db1 middle root"),
        (pem(NODE), pem(OTHER), False, "db1 other"),
        (pem(NODE, MIDDLE), DAMAGED + pem(ROOT), False, "db1 middle root"),
        (pem(ROOT), pem(ROOT), False, "root"),
    ],
    ids=["bundle", "clients", "partial", "no authorities", "only for clients", "damaged", "self-signed"],
)
def test_which_certificates_count(chain: bytes, trusted: bytes, verifies_clients: bool, names: str) -> None:
    found = expiries(chain, trusted, verifies_clients=verifies_clients)
    assert [one.name for one in found] == names.split()
    assert [one.owner for one in found] == ["node"] + ["authority"] * (len(found) - 1)


def test_a_former_authority_of_the_same_name_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authority, "DAYS", 1)
    found = expiries(pem(NODE, MIDDLE), pem(new_authority("root"), ROOT), verifies_clients=False)
    ends = [one.certificate.not_valid_after_utc.timestamp() for one in (NODE, MIDDLE, ROOT)]
    assert [one.at_s for one in found] == ends


def test_the_warning_begins_a_month_ahead() -> None:
    found = [Expiry("node", "db1", 100 * DAY_S), Expiry("authority", "root", 60 * DAY_S)]

    def told(day: int) -> list[str]:
        return [text for text, _ in expiry_warnings(found, day * DAY_S)]

    assert told(29) == []
    assert told(31) == ["the certificate of the authority 'root' expires on 1970-03-02 at 00:00 UTC"]
    assert told(71) == [
        "the certificate in --tls-cert expires on 1970-04-11 at 00:00 UTC",
        "the certificate of the authority 'root' has expired on 1970-03-02 at 00:00 UTC",
    ]


def test_a_clients_certificate_counts_until_it_is_renewed_or_unused() -> None:
    shown = ClientExpiry()
    for name, at_s in ("ann", 7), ("shop", 5), ("ann", 7):
        shown.note(name, at_s, now_s=DAY_S)
    assert shown.first(DAY_S) == ("client", "shop", 5)
    shown.note("shop", 9, now_s=DAY_S)
    assert shown.first(DAY_S) == ("client", "shop", 9)
    assert shown.first(2 * DAY_S) is None
