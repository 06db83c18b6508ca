"""The records of new keys that wait for a backup, or for the members' vote, before they are published."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import assert_never

from node.base.documents import read_object
from node.base.messages import Message
from node.base.types import Card, CardBody
from node.edge.storage import PRIVATE_MODE, FileDamaged, KeyName, read_card, write_atomically, write_card
from node.edge.storage.keys import KEYS_FOLDER, key_path


@dataclass(frozen=True, slots=True)
class StoredKey:
    """A key file that `lepton keys activate` publishes."""

    generation: int
    sha256: str
    """Of the public key or certificate. It shows without the passphrase whether a card has this key."""
    tls_days: int
    """A certificate's lifetime from its activation."""


def public_key(body: CardBody, name: KeyName) -> bytes:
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


def read_stored_keys(root: Path, current: CardBody) -> dict[KeyName, StoredKey]:
    """The stored keys that the newest card lacks: a restored record also has active ones. Raises `FileDamaged`."""
    try:
        content = read_object(_path(root).read_bytes())
        stored = {
            KeyName[kind.upper()]: StoredKey(int(key["generation"]), str(key["sha256"]), int(key["tls_days"]))
            for kind, key in content.items()
        }
    except FileNotFoundError:
        return {}
    except (KeyError, TypeError, ValueError) as error:
        raise FileDamaged(
            Message.of("{path} is damaged: delete it, and repeat {lepton keys rotate}", path=_path(root))
        ) from error
    return {
        name: key for name, key in stored.items() if key.sha256 != hashlib.sha256(public_key(current, name)).hexdigest()
    }


def has_keys_of(root: Path, own: CardBody, newer: CardBody) -> bool:
    """Whether each key of the newer card is that of the folder's own card, or is stored. Raises `FileDamaged`."""
    stored = read_stored_keys(root, own)
    return all(
        name in stored
        and stored[name].sha256 == hashlib.sha256(public_key(newer, name)).hexdigest()
        and key_path(root, name, stored[name].generation).exists()
        for name in KeyName
        if public_key(own, name) != public_key(newer, name)
    )


def write_stored_keys(root: Path, stored: Mapping[KeyName, StoredKey]) -> None:
    """Replace the record. Raises `OSError`."""
    if not stored:
        _path(root).unlink(missing_ok=True)
        return
    content = {
        name.name.lower(): {"generation": key.generation, "sha256": key.sha256, "tls_days": key.tls_days}
        for name, key in stored.items()
    }
    write_atomically(_path(root), json.dumps(content, sort_keys=True).encode(), mode=PRIVATE_MODE)


def record_rotated_card(root: Path, card: Card) -> None:
    """Record a card whose new organisation key was made here, since the daemon cannot open that. Raises `OSError`."""
    write_card(_rotated_card_path(root), card)


def is_own_organisation_key(root: Path, own: CardBody, newer: CardBody) -> bool:
    """Whether `keys rotate` made the newer card's organisation key in this folder. Raises `FileError`."""
    stored = read_stored_keys(root, own).get(KeyName.ORGANISATION)
    if stored is not None and stored.sha256 == hashlib.sha256(newer.organisation_key).hexdigest():
        return True
    if not _rotated_card_path(root).exists():
        return False
    rotated = read_card(_rotated_card_path(root)).body
    # Once the folder's card has caught up, the recorded key may have been stolen and replaced in turn.
    return rotated.sequence > own.sequence and rotated.organisation_key == newer.organisation_key


def _rotated_card_path(root: Path) -> Path:
    return root / KEYS_FOLDER / "rotated-card.json"


def _path(root: Path) -> Path:
    return root / KEYS_FOLDER / "stored.json"
