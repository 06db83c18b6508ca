"""An agreement's end date, and the digest of its document."""

import hashlib

import pytest

from node.api import InvalidArgument
from node.api.arguments import parse_moment, parse_until
from node.api.cited_documents import salted_digest
from node.app.text.timestamps import until_text

SALT = "0f" * 16
SHA256 = hashlib.sha256(b"price").hexdigest()


@pytest.mark.parametrize(
    "typed", ["2027-12-31", "2028-02-29", "2099-01-01", "2027-12-31T00:00:00Z", "2027-12-31T23:59:59Z"]
)
def test_end_is_shown_as_typed(typed):
    assert until_text(parse_until(typed)) == typed


def test_date_includes_its_whole_day():
    assert parse_moment("2027-12-31T23:59:59") < parse_until("2027-12-31") <= parse_moment("2028-01-01")


def test_digest_follows_the_documented_formula(tmp_path):
    (tmp_path / "contract").write_bytes(b"price")
    expected = hashlib.sha256(f"{SALT} {SHA256}".encode()).digest()

    assert salted_digest(tmp_path / "contract", "", SALT) == expected
    assert salted_digest(None, SHA256.upper(), f"{SALT.upper()}\r\n") == expected


@pytest.mark.parametrize(
    ("document", "sha256", "salt", "message"),
    [
        (None, SHA256, "", "needs a salt"),
        (None, SHA256, "1234", "needs a salt"),
        (None, "", SALT, "needs its document"),
        (None, "abc", SALT, "64 hexadecimal"),
        (None, hashlib.sha256().hexdigest(), SALT, "is empty"),
        ("absent.pdf", "", SALT, "cannot read"),
        ("absent.pdf", SHA256, SALT, "not both"),
    ],
)
def test_invalid_citation_is_rejected(document, sha256, salt, message):
    with pytest.raises(InvalidArgument, match=message):
        salted_digest(document, sha256, salt)
