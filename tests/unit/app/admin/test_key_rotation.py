"""The next card: a new key or new addresses, signed by the key that the ledger names, and taken up when interrupted."""

import time
from dataclasses import replace

import pytest

from node.app.admin.key_rotation import activate_keys, change_addresses, reset_keys, rotate_keys, store_keys
from node.app.folder.creation import create_member
from node.app.folder.lock import exclusive_lock
from node.app.folder.settings import Folder, SettingsError
from node.app.folder.stored_keys import is_own_organisation_key, read_stored_keys
from node.app.text.timestamps import DAY_MS
from node.base.crypto import Ed25519Signer, verify
from node.base.types import OrgId, PublicKey, card_signing_bytes, endorsement_signing_bytes
from node.edge.storage import KeyName, create_keys, read_card, sign_card, write_card
from node.edge.storage.errors import FileDamaged, FileMissing, WrongPassphrase
from node.edge.storage.identity import check_card
from node.edge.storage.keys import generations, key_path
from node.ledger.contracts.membership import keys_of

pytestmark = pytest.mark.tier("ci")

A = OrgId("a")
PASSPHRASE = "a long enough one"
FIELDS = {
    KeyName.NODE: {"node_key"},
    KeyName.DATA: {"data_key"},
    KeyName.TLS: {"tls_certificate", "tls_until_ms"},
    KeyName.ORGANISATION: {"organisation_key"},
}


@pytest.fixture
def member(tmp_path):
    return tmp_path, create_keys(tmp_path, A, ("a.example:7400",), PASSPHRASE, 1 << 45)


def test_a_rotated_organisation_key_is_not_recognized_after_it_was_replaced(member):
    root, first = member
    second = rotate_keys(root, {KeyName.ORGANISATION}, first, PASSPHRASE, tls_days=10).card
    assert is_own_organisation_key(root, first.body, second.body)

    store_keys(root, {KeyName.ORGANISATION}, second, PASSPHRASE, tls_days=10)
    third = activate_keys(root, second, PASSPHRASE).card

    assert is_own_organisation_key(root, second.body, third.body)
    assert not is_own_organisation_key(root, third.body, replace(second.body, sequence=4))


@pytest.mark.parametrize("name", list(KeyName))
def test_a_rotation_changes_one_key_and_is_signed(member, name):
    root, card = member

    following = rotate_keys(root, {name}, card, PASSPHRASE, tls_days=10)

    old, new = card.body, following.card.body
    check_card(following.card)
    changed = {field for field in old.__slots__ if getattr(old, field) != getattr(new, field)}
    assert changed == FIELDS[name] | {"sequence"}
    assert new.sequence == 2
    signer = new.organisation_key if name is KeyName.ORGANISATION else old.organisation_key
    assert verify(signer, card_signing_bytes(new), following.card.signature)
    if name is KeyName.ORGANISATION:
        assert verify(old.organisation_key, endorsement_signing_bytes(new), following.endorsement)
    else:
        assert following.endorsement is None


def test_one_card_renews_all_keys_of_a_stolen_machine(member):
    root, card = member

    following = rotate_keys(root, set(KeyName), card, PASSPHRASE, tls_days=10)

    old, new = card.body, following.card.body
    check_card(following.card)
    assert new.sequence == 2
    assert not set(keys_of(old)) & set(keys_of(new))
    assert verify(old.organisation_key, endorsement_signing_bytes(new), following.endorsement)


@pytest.mark.parametrize("name", list(KeyName))
def test_an_interrupted_rotation_makes_no_second_key(member, name):
    root, card = member
    first = rotate_keys(root, {name}, card, PASSPHRASE, tls_days=10)

    again = rotate_keys(root, {name}, card, PASSPHRASE, tls_days=10)
    after = rotate_keys(root, {name}, first.card, PASSPHRASE, tls_days=10)

    assert replace(again.card.body, tls_until_ms=0) == replace(first.card.body, tls_until_ms=0)
    assert after.card.body.sequence == 3
    assert generations(root, name) == [1, 2, 3]


def test_who_cannot_sign_the_card_makes_no_key(member):
    root, card = member
    stranger = replace(card, body=replace(card.body, organisation_key=PublicKey(bytes(32))))

    with pytest.raises(FileMissing, match="does not hold the organisation key"):
        rotate_keys(root, {KeyName.NODE}, stranger, PASSPHRASE, tls_days=10)
    with pytest.raises(WrongPassphrase):
        rotate_keys(root, {KeyName.NODE}, card, PASSPHRASE + " ", tls_days=10)
    assert generations(root, KeyName.NODE) == [1]


def test_a_lost_organisation_key_is_renewed_for_the_members_to_agree(member):
    root, card = member
    key_path(root, KeyName.ORGANISATION).unlink()

    following = rotate_keys(root, {KeyName.ORGANISATION}, card, PASSPHRASE, tls_days=10)

    check_card(following.card)
    assert following.card.body.organisation_key != card.body.organisation_key
    assert (following.endorsement, following.has_new_organisation_key) == (None, True)


def test_where_a_thief_brought_its_keys_to_the_ledger_one_card_brings_others(member):
    root, card = member
    thief = Ed25519Signer(bytes(range(32)))
    public = PublicKey(thief.public_key)
    taken = sign_card(thief, replace(card.body, sequence=9, organisation_key=public, node_key=public))

    following = rotate_keys(root, {KeyName.ORGANISATION, KeyName.NODE}, taken, PASSPHRASE, tls_days=10)

    check_card(following.card)
    assert following.card.body.sequence == 10
    assert public not in keys_of(following.card.body)


def test_new_addresses_change_nothing_else(member):
    root, card = member

    following = change_addresses(root, card, PASSPHRASE, ["b.example:1", "[::1]:2"])

    assert following.card.body == replace(card.body, sequence=2, addresses=("b.example:1", "[::1]:2"))
    check_card(following.card)
    write_card(root / "card.json", following.card)
    with pytest.raises(SettingsError, match="host:port"):
        change_addresses(root, card, PASSPHRASE, ["nowhere"])


@pytest.mark.parametrize("address", ["0.0.0.0:7400", "[::]:7400"])
def test_where_a_machine_listens_is_not_told_to_others_as_where_to_dial(member, tmp_path, address):
    root, card = member

    with pytest.raises(SettingsError, match="--address"):
        change_addresses(root, card, PASSPHRASE, [address])
    with pytest.raises(SettingsError, match="--address"):
        create_member(
            tmp_path / "new", "new", listen=address, addresses=(), passphrase_file=None, prompt=lambda: PASSPHRASE
        )

    assert not Folder(tmp_path / "new").settings.exists()


def key_files(root):
    return {path.name: path.read_bytes() for path in (root / "keys").glob("*.key")}


def test_activation_publishes_all_stored_keys_and_creates_none(member):
    root, card = member
    store_keys(root, [KeyName.NODE, KeyName.TLS], card, PASSPHRASE, tls_days=10)
    store_keys(root, [KeyName.NODE, KeyName.DATA, KeyName.ORGANISATION], card, PASSPHRASE, tls_days=99)
    backed_up = key_files(root)
    moved = change_addresses(root, card, PASSPHRASE, ["b.example:7400"]).card

    following = activate_keys(root, moved, PASSPHRASE)

    new = following.card.body
    assert key_files(root) == backed_up
    assert len(backed_up) == 8
    assert not set(keys_of(new)) & set(keys_of(card.body))
    assert (new.sequence, new.addresses) == (3, ("b.example:7400",))
    assert round((new.tls_until_ms - time.time() * 1_000) / DAY_MS) == 10
    assert verify(card.body.organisation_key, endorsement_signing_bytes(new), following.endorsement)
    # As in a restored backup, the record is still there.
    with pytest.raises(SettingsError, match="no new keys are waiting"):
        activate_keys(root, following.card, PASSPHRASE)


def test_an_immediate_rotation_never_publishes_a_stored_key_which_a_thief_may_have(member):
    root, card = member
    store_keys(root, [KeyName.NODE, KeyName.DATA], card, PASSPHRASE, tls_days=10)
    stolen = activate_keys(root, card, PASSPHRASE).card.body

    first, repeated = (rotate_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10).card for _ in range(2))

    assert first.body.node_key not in (card.body.node_key, stolen.node_key)
    assert repeated == first
    assert list(read_stored_keys(root, first.body)) == [KeyName.DATA]


def test_unpublished_keys_never_displace_the_active_one_from_those_that_the_daemon_loads(member):
    root, card = member
    store_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10)
    rotate_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10)
    store_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10)

    with pytest.raises(SettingsError, match="too many node keys"):
        rotate_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10)
    assert generations(root, KeyName.NODE) == [1, 2, 3]


def test_activation_refuses_a_key_that_the_backup_cannot_have(member):
    root, card = member
    store_keys(root, [KeyName.NODE], card, PASSPHRASE, tls_days=10)
    key_path(root, KeyName.NODE, 2).write_bytes(key_path(root, KeyName.NODE).read_bytes())

    with pytest.raises(SettingsError, match="not the key that was stored"):
        activate_keys(root, card, PASSPHRASE)
    (root / "keys" / "stored.json").write_text('{"node": 2}')
    with pytest.raises(FileDamaged, match="delete it"):
        activate_keys(root, card, PASSPHRASE)


def test_a_reset_writes_a_later_card_with_new_keys_once_and_keeps_the_old_files(member):
    root, card = member
    write_card(Folder(root).card, card)
    before = key_files(root)
    with pytest.raises(WrongPassphrase):
        reset_keys(root, 7, "another passphrase")
    with exclusive_lock(Folder(root)), pytest.raises(SettingsError, match="stop it first"):
        reset_keys(root, 7, PASSPHRASE)

    new = reset_keys(root, 7, PASSPHRASE)

    assert new.body.sequence == 8
    assert not set(keys_of(new.body)) & set(keys_of(card.body))
    assert reset_keys(root, 7, PASSPHRASE) == new == read_card(Folder(root).card)
    assert before.items() < key_files(root).items()
    assert len(key_files(root)) == 8


def test_a_reset_does_not_report_a_card_from_the_ledger_as_new(member):
    root, card = member
    write_card(Folder(root).card, change_addresses(root, card, PASSPHRASE, ["example.org:7400"]).card)

    with pytest.raises(SettingsError, match="already has card 2"):
        reset_keys(root, 1, PASSPHRASE)

    # A number that was too high can be corrected.
    assert [reset_keys(root, number, PASSPHRASE).body.sequence for number in (20, 2)] == [21, 3]
