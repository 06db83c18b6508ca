"""The card with which the daemon renews its certificate."""

from dataclasses import replace

import pytest

from node.app.admin.key_rotation import rotate_keys
from node.app.folder.card_extension import extend_card
from node.app.folder.certificate_term import read_term_ms, renewal_lead_ms
from node.app.folder.settings import SettingsError
from node.app.text.timestamps import DAY_MS
from node.edge.storage import KeyName, write_card
from node.edge.storage.identity import check_card
from tests.tools.stopped_network import PASSPHRASE, StoppedNetwork

UNTIL_MS = 1 << 42


def test_extension_changes_only_the_term(tmp_path):
    card = StoppedNetwork(tmp_path).create("ada")

    extended = extend_card(tmp_path / "ada", card, UNTIL_MS)

    check_card(extended)
    assert extended.body == replace(card.body, sequence=2, tls_until_ms=UNTIL_MS)


def test_forged_or_outdated_card_is_not_signed(tmp_path):
    old = StoppedNetwork(tmp_path).create("ada")
    current = rotate_keys(tmp_path / "ada", [KeyName.NODE], old, PASSPHRASE, tls_days=1).card
    write_card(tmp_path / "ada" / "card.json", current)

    for shown in (old, replace(current, body=replace(current.body, data_key=bytes(32)))):
        with pytest.raises(SettingsError, match="differs"):
            extend_card(tmp_path / "ada", shown, UNTIL_MS)


def test_renewal_keeps_the_term_of_the_last_rotation(tmp_path):
    net = StoppedNetwork(tmp_path)
    card = net.create("ada")

    for days, lead_days in ((120, 40), (730, 90)):
        rotate_keys(tmp_path / "ada", [KeyName.TLS], card, PASSPHRASE, tls_days=days)

        assert read_term_ms(net.folder("ada")) == days * DAY_MS
        assert renewal_lead_ms(days * DAY_MS) == lead_days * DAY_MS
