"""Creates this organisation's next card (its signed public keys and addresses), with new keys or addresses.

A new key is written to disk, encrypted, before a card names it. An interrupted command can be repeated:
it reuses the existing key and takes the sequence number from the card on the ledger.
"""

import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import assert_never

from node.app.folder.settings import SettingsError
from node.base.crypto import Ed25519Signer
from node.base.types import Card, CardBody, PublicKey, Signature, endorsement_signing_bytes
from node.common.timestamps import DAY_MS
from node.edge.storage import (
    FileMissing,
    KeyName,
    check_own_addresses,
    create_next_key,
    load_organisation_key,
    sign_card,
)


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
    lifetime of a new TLS certificate.
    """
    old = card.body
    # Loaded first, so that no key is created if the card cannot be signed.
    organisation = None
    try:
        organisation = load_organisation_key(root, passphrase, old.organisation_key)
    except FileMissing:
        # The key was lost, or an attacker has replaced it on the ledger. The members must vote for a new one.
        if KeyName.ORGANISATION not in names:
            raise
    signer = organisation
    body = replace(old, sequence=old.sequence + 1)
    for name in names:
        key = create_next_key(root, name, old.org, passphrase, _public_key(old, name))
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


def _public_key(body: CardBody, name: KeyName) -> bytes:
    """The card's public key, or certificate, of this kind."""
    match name:
        case KeyName.NODE:
            return body.node_key
        case KeyName.DATA:
            return body.data_key
        case KeyName.TLS:
            return body.tls_certificate
        case KeyName.ORGANISATION:
            return body.organisation_key
        case _:
            assert_never(name)
