"""Creates this organisation's next card (its signed public keys and addresses), with new keys or addresses.

A new key is written to disk, encrypted, before a card names it. An interrupted command can be repeated:
it reuses the existing key and takes the sequence number from the card on the ledger.
"""

import hashlib
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import assert_never

from node.app.folder.certificate_term import TLS_DAYS, record_term
from node.app.folder.lock import exclusive_lock
from node.app.folder.settings import Folder, SettingsError
from node.app.folder.stored_keys import StoredKey, public_key, read_stored_keys, record_rotated_card, write_stored_keys
from node.app.text.timestamps import DAY_MS
from node.base.crypto import Ed25519Signer
from node.base.messages import Message
from node.base.types import Card, CardBody, PublicKey, Signature, endorsement_signing_bytes
from node.edge.storage import (
    FileMissing,
    KeyName,
    check_own_addresses,
    create_next_key,
    load_organisation_key,
    read_card,
    sign_card,
    write_card,
)
from node.edge.storage.identity import create_key
from node.edge.storage.keyring import GENERATIONS_MAX, HeldKey, load_data_keys, open_key
from node.edge.storage.keys import generations, key_path

RESET_CARD = "reset-card.json"
"""The copy of the last card from `reset_keys`, which tells it from a card that the ledger gave to the folder."""


@dataclass(frozen=True, slots=True)
class NextCard:
    """A signed card that the ledger does not have yet."""

    card: Card
    endorsement: Signature | None
    """The old organisation key's signature on a card with a new one; None if that key is unchanged or lost."""
    has_new_organisation_key: bool
    """Whether the organisation key is new. Without an endorsement, the members must then vote for the card."""


def rotate_keys(root: Path, names: Collection[KeyName], card: Card, passphrase: str, *, tls_days: int) -> NextCard:
    """The card that follows `card`, the newest on the ledger, with new keys. Raises `FileError`, `OSError`.

    `names` must include all revoked keys, because the ledger accepts no card with a revoked key. `tls_days` is the
    lifetime of a new TLS certificate. Keys from `store_keys` are discarded, because a thief may have them too.
    """
    old = card.body
    # Loaded first, so that no key is created if the card cannot be signed.
    organisation = _organisation_key(root, names, old, passphrase)
    stored = read_stored_keys(root, old)
    keys = {}
    for name in names:
        if name in stored and stored[name].generation in generations(root, name)[-1:]:
            _require_room(root, name, old, passphrase)
            keys[name] = create_key(root, name, old.org, passphrase, generation=stored[name].generation + 1)
        else:
            keys[name] = create_next_key(root, name, old.org, passphrase, public_key(old, name))
    write_stored_keys(root, {name: key for name, key in stored.items() if name not in names})
    if KeyName.TLS in names:
        record_term(Folder(root), tls_days)
    rotated = _next_card(old, keys, organisation, tls_days)
    if rotated.has_new_organisation_key:
        record_rotated_card(root, rotated.card)
    return rotated


def store_keys(root: Path, names: Collection[KeyName], card: Card, passphrase: str, *, tls_days: int) -> None:
    """Create new keys for `activate_keys`, besides those that are already stored. Raises `FileError`, `OSError`."""
    old = card.body
    _organisation_key(root, names, old, passphrase)
    stored = read_stored_keys(root, old)
    for name in names:
        key = create_next_key(root, name, old.org, passphrase, public_key(old, name))
        stored[name] = StoredKey(key.generation, hashlib.sha256(key.public).hexdigest(), tls_days)
    write_stored_keys(root, stored)


def activate_keys(root: Path, card: Card, passphrase: str) -> NextCard:
    """The card that follows `card`, with the stored keys. It creates no key, which the backup would lack.

    Raises `SettingsError`, `FileError`.
    """
    stored = read_stored_keys(root, card.body)
    if not stored:
        raise SettingsError(
            Message.of("no new keys are waiting: check with {lepton keys show}, or run {lepton keys rotate} first")
        )
    keys = {name: open_key(root, name, passphrase, key.generation) for name, key in stored.items()}
    for name, key in keys.items():
        if hashlib.sha256(key.public).hexdigest() != stored[name].sha256:
            path = key_path(root, name, key.generation)
            raise SettingsError(
                Message.of(
                    "{path} is not the key that was stored: repeat {lepton keys rotate}, and the backup", path=path
                )
            )
    tls_days = TLS_DAYS
    if KeyName.TLS in stored:
        tls_days = stored[KeyName.TLS].tls_days
        record_term(Folder(root), tls_days)
    return _next_card(card.body, keys, _organisation_key(root, keys, card.body, passphrase), tls_days)


def reset_keys(root: Path, after_card: int, passphrase: str) -> Card:
    """Write a `card.json` with four new keys, which follows the ledger's card with the number `after_card`.

    Repeating it changes nothing, since the members may be voting on that card. Raises `SettingsError` while the daemon
    runs or if the number is too low, `FileError`, `OSError`.
    """
    folder = Folder(root)
    with exclusive_lock(folder):
        card = read_card(folder.card)
        is_from_reset = (copy := root / RESET_CARD).exists() and read_card(copy) == card
        if is_from_reset and card.body.sequence == after_card + 1:
            return card
        if not is_from_reset and card.body.sequence > after_card:
            raise SettingsError(
                Message.of(
                    "this folder already has card {sequence}, so --after-card must be at least that: a member finds "
                    "the number with {lepton network members elsewhere}",
                    sequence=card.body.sequence,
                )
            )
        # New key files must have the same passphrase as the old ones.
        load_data_keys(root, passphrase)
        keys = {
            name: create_key(root, name, card.body.org, passphrase, generation=max([0, *generations(root, name)]) + 1)
            for name in KeyName
        }
        write_stored_keys(root, {})
        card = _next_card(replace(card.body, sequence=after_card), keys, None, TLS_DAYS).card
        write_card(copy, card)
        write_card(folder.card, card)
        return card


def change_addresses(root: Path, card: Card, passphrase: str, addresses: Sequence[str]) -> NextCard:
    """The card that follows `card`, the newest on the ledger, with these addresses.

    Raises `SettingsError`, `FileError`.
    """
    try:
        check_own_addresses(tuple(addresses))
    except ValueError as error:
        raise SettingsError(str(error)) from error
    organisation = load_organisation_key(root, passphrase, card.body.organisation_key)
    body = replace(card.body, sequence=card.body.sequence + 1, addresses=tuple(addresses))
    return NextCard(sign_card(organisation, body), None, has_new_organisation_key=False)


def _organisation_key(root: Path, names: Collection[KeyName], old: CardBody, passphrase: str) -> Ed25519Signer | None:
    try:
        return load_organisation_key(root, passphrase, old.organisation_key)
    except FileMissing:
        # The key was lost, or an attacker has replaced it on the ledger. The members must vote for a new one.
        if KeyName.ORGANISATION not in names:
            raise
        return None


def _require_room(root: Path, name: KeyName, old: CardBody, passphrase: str) -> None:
    """The daemon loads only the newest node and TLS keys, and the active one must stay among them."""
    loaded = generations(root, name)[-GENERATIONS_MAX:]
    is_full = name in (KeyName.NODE, KeyName.TLS) and len(loaded) == GENERATIONS_MAX
    if is_full and open_key(root, name, passphrase, loaded[0]).public == public_key(old, name):
        raise SettingsError(
            Message.of(
                "too many {name} keys were never published: run {lepton keys activate}, and then repeat this command. "
                "If that fails, move {path} out of the folder instead",
                name=name.name.lower(),
                path=key_path(root, name, loaded[1]),
            )
        )


def _next_card(
    old: CardBody, keys: Mapping[KeyName, HeldKey], organisation: Ed25519Signer | None, tls_days: int
) -> NextCard:
    signer = organisation
    body = replace(old, sequence=old.sequence + 1)
    for name, key in keys.items():
        match name:
            case KeyName.NODE:
                body = replace(body, node_key=PublicKey(key.public))
            case KeyName.DATA:
                body = replace(body, data_key=PublicKey(key.public))
            case KeyName.TLS:
                until_ms = time.time_ns() // 1_000_000 + tls_days * DAY_MS
                body = replace(body, tls_certificate=key.public, tls_until_ms=until_ms)
            case KeyName.ORGANISATION:
                body = replace(body, organisation_key=PublicKey(key.public))
                signer = Ed25519Signer(key.secret)
            case _:
                assert_never(name)
    assert signer is not None, "either the old or the new organisation key is loaded"
    has_new_organisation_key = body.organisation_key != old.organisation_key
    endorsement = None
    if has_new_organisation_key and organisation is not None:
        endorsement = Signature(organisation.sign(endorsement_signing_bytes(body)))
    return NextCard(sign_card(signer, body), endorsement, has_new_organisation_key)
