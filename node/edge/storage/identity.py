"""Creates an organisation's four keys, TLS certificate and signed card, and reads and writes card files.

A card lists an organisation's public keys and addresses. Its file is JSON with a human-readable part and the exact
signed bytes. Reading checks that the two match, so that what an operator approves is what takes effect.
"""

import base64
import binascii
import datetime
import hashlib
import json
import re
import secrets
from pathlib import Path
from typing import Any

from node.base.addresses import is_address
from node.base.codec import DecodeError, decode, encode
from node.base.crypto import Ed25519Signer, verify
from node.base.documents import read_object
from node.base.extras import optional_imports
from node.base.messages import Message
from node.base.ports import Signer
from node.base.types import TLS_DOMAIN, Card, CardBody, OrgId, PublicKey, Signature, card_signing_bytes, is_org_id
from node.edge.storage.errors import FileDamaged, NotGenuine
from node.edge.storage.files import PUBLIC_MODE, make_private_folder, read_bounded, write_atomically
from node.edge.storage.formats import check_tag
from node.edge.storage.keyring import HeldKey, held_key, open_key
from node.edge.storage.keys import KeyName, TlsSecret, generations, key_path, write_key
from node.ledger.cards import ADDRESSES_MAX

with optional_imports("cryptography"):
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID


EVERY_INTERFACE = ("0.0.0.0", "[::]", "::", "*")
"""Wildcard hosts, which can be listened on but not connected to."""
CERTIFICATE_BYTES_MAX = 4 << 10

_CARD_FORMAT = "lepton card 1"
_CARD_FILE_BYTES_MAX = 64 << 10
_CERTIFICATE_ERRORS = (
    TypeError,
    UnsupportedAlgorithm,
    x509.DuplicateExtension,
    x509.ExtensionNotFound,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)
"""What `cryptography` raises for invalid certificates, besides `ValueError`. A member may put any bytes on the ledger,
and the others must be able to continue after reading them."""
_TLS_ID = re.compile(r"[0-9a-f]{32}")
_TLS_NAME = re.compile(r"k[0-9a-f]{32}\." + re.escape(TLS_DOMAIN))
_NOT_BEFORE = datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC)
"""Far in the past, so that a peer with a slow clock accepts a new key. The ledger decides when certificates expire."""
_NOT_AFTER = datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC)
"""No expiry (RFC 5280 4.1.2.5), because gRPC always rejects expired certificates. The ledger enforces expiry."""


def create_keys(directory: Path, org: OrgId, addresses: tuple[str, ...], passphrase: str, tls_until_ms: int) -> Card:
    """Create the four keys, write them encrypted to `directory`/keys, and return the card with the public keys.

    Raises `FileExistsError` if a key already exists, `ValueError` for an invalid name or address, and `OSError`.
    """
    if not is_org_id(org):
        raise ValueError(
            f"{org!r} is not a valid organisation name: use 1 to 63 of a-z, 0-9, '-' and '_', "
            "starting with a letter or digit"
        )
    check_own_addresses(addresses)
    for name in KeyName:
        if key_path(directory, name).exists():
            raise FileExistsError(f"{key_path(directory, name)} already exists: choose another folder")
    make_private_folder(directory)
    keys = {name: create_key(directory, name, org, passphrase, generation=1) for name in KeyName}
    body = CardBody(
        org=org,
        sequence=1,
        organisation_key=PublicKey(keys[KeyName.ORGANISATION].public),
        node_key=PublicKey(keys[KeyName.NODE].public),
        data_key=PublicKey(keys[KeyName.DATA].public),
        tls_certificate=keys[KeyName.TLS].public,
        tls_until_ms=tls_until_ms,
        addresses=addresses,
    )
    return sign_card(Ed25519Signer(keys[KeyName.ORGANISATION].secret), body)


def create_key(directory: Path, name: KeyName, org: OrgId, passphrase: str, *, generation: int) -> HeldKey:
    """Create a key and write it encrypted. Raises `FileExistsError`, `OSError`, `NoPassphrase`."""
    match name:
        case KeyName.ORGANISATION | KeyName.NODE:
            secret = secrets.token_bytes(32)
        case KeyName.DATA:
            secret = X25519PrivateKey.generate().private_bytes_raw()
        case KeyName.TLS:
            secret = encode(make_tls_secret(org))
    write_key(directory, name, secret, passphrase, generation)
    return held_key(name, generation, secret)


def create_next_key(directory: Path, name: KeyName, org: OrgId, passphrase: str, in_force: bytes) -> HeldKey:
    """Create and write the key that will replace `in_force` (a public key or certificate).

    If an interrupted renewal left a newer key that is in no card yet, returns that one. Raises the same errors as
    `create_key` and `open_key`.
    """
    numbers = generations(directory, name)
    newest = open_key(directory, name, passphrase, numbers[-1]) if numbers else None
    if newest is not None and newest.public != in_force:
        earlier = (open_key(directory, name, passphrase, number) for number in reversed(numbers[:-1]))
        if any(key.public == in_force for key in earlier):
            return newest
    return create_key(directory, name, org, passphrase, generation=(numbers or [0])[-1] + 1)


def sign_card(organisation: Signer, body: CardBody) -> Card:
    """Sign a card with the organisation key."""
    return Card(body=body, signature=Signature(organisation.sign(card_signing_bytes(body))))


def check_addresses(addresses: tuple[str, ...]) -> None:
    """Raise `ValueError` unless there are at most `ADDRESSES_MAX` addresses, each `host:port`."""
    if len(addresses) > ADDRESSES_MAX:
        raise ValueError(f"a card holds at most {ADDRESSES_MAX} addresses, not {len(addresses)}")
    for address in addresses:
        if not is_address(address):
            raise ValueError(f"{address!r} is not a valid address: use host:port, for example hospital.example:7400")


def check_own_addresses(addresses: tuple[str, ...]) -> None:
    """Raise `ValueError` as `check_addresses` does, and for addresses such as 0.0.0.0, to which nobody can connect."""
    for address in addresses:
        if address.rpartition(":")[0] in EVERY_INTERFACE:
            raise ValueError(
                f"{address} is a wildcard address that other members cannot connect to: "
                "use this machine's reachable address, such as --address hospital.example:7400"
            )
    check_addresses(addresses)


def check_card(card: Card) -> None:
    """Raise `NotGenuine` unless the card's signature, addresses and certificate are valid."""
    body = card.body
    if not verify(body.organisation_key, card_signing_bytes(body), card.signature):
        raise NotGenuine(f"the card of {body.org} is not signed by its organisation key: ask for it again")
    try:
        check_addresses(body.addresses)
        check_certificate(body.tls_certificate, body.org)
    except ValueError as error:
        raise NotGenuine(f"the card of {body.org} cannot be used: {error}") from error


def check_certificate(der: bytes, org: OrgId) -> None:
    """Raise `ValueError` unless `make_tls_secret` could have made this certificate for the organisation.

    Every byte is checked. gRPC takes all members' certificates as one list, ignores everything after the first that it
    cannot parse, and looks them up by subject. One malformed certificate could therefore lock out other members.
    """
    if len(der) > CERTIFICATE_BYTES_MAX:
        raise ValueError(f"its certificate is larger than {CERTIFICATE_BYTES_MAX} bytes")
    try:
        certificate = x509.load_der_x509_certificate(der)
        key = certificate.public_key()
    except _CERTIFICATE_ERRORS as error:
        raise ValueError(f"its certificate is malformed: {error}") from error
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise ValueError("its certificate does not use a P-256 key, the only type that every gRPC peer accepts")
    try:
        certificate.verify_directly_issued_by(certificate)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except InvalidSignature as error:
        raise ValueError("its certificate is not self-signed") from error
    except _CERTIFICATE_ERRORS as error:
        raise ValueError(f"its certificate is malformed: {error}") from error
    dns_names = names.get_values_for_type(x509.DNSName)
    if len(dns_names) != 1 or not _TLS_NAME.fullmatch(dns_names[0]):
        raise ValueError(f"its certificate must have exactly one DNS name under {TLS_DOMAIN}")
    ids = [str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(NameOID.USER_ID)]
    if len(ids) != 1 or not _TLS_ID.fullmatch(ids[0]):
        raise ValueError("its certificate has an invalid subject")
    draft = _draft_certificate(org, ids[0], dns_names[0], key, certificate.serial_number)
    # The signed part does not depend on the signing key, so use any key to make it.
    expected = draft.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).tbs_certificate_bytes
    # The signature is a bit string without unused bits.
    if certificate.tbs_certificate_bytes != expected or not der.endswith(b"\x00" + certificate.signature):
        raise ValueError(f"its certificate does not match the format that Lepton issues for {org}")


def make_tls_secret(org: OrgId) -> TlsSecret:
    """Create a P-256 key and its self-signed certificate.

    Each certificate has a unique subject, because two with the same one break gRPC's verification while a key is
    renewed, and a unique DNS name, by which a caller chooses between the two.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    name = f"k{secrets.token_hex(16)}.{TLS_DOMAIN}"
    draft = _draft_certificate(org, secrets.token_hex(16), name, key.public_key(), x509.random_serial_number())
    certificate = draft.sign(key, hashes.SHA256())
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return TlsSecret(key_pem=pem, certificate=certificate.public_bytes(serialization.Encoding.DER))


def _draft_certificate(
    org: OrgId, id_: str, name: str, key: ec.EllipticCurvePublicKey, serial: int
) -> x509.CertificateBuilder:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, org), x509.NameAttribute(NameOID.USER_ID, id_)])
    usage = x509.KeyUsage(True, False, False, False, False, False, False, False, False)
    purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key)
        .serial_number(serial)
        .not_valid_before(_NOT_BEFORE)
        .not_valid_after(_NOT_AFTER)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(purposes, critical=False)
    )


def write_card(path: Path, card: Card) -> None:
    """Write a card file. Raises `OSError`."""
    content = {**readable_card(card), "card": base64.b64encode(encode(card)).decode()}
    write_atomically(path, to_json(content), mode=PUBLIC_MODE)


def read_card(path: Path) -> Card:
    """Read and verify a card file. Raises `FileMissing`, `FileDamaged`, `NotGenuine`."""
    content = from_json(path, _CARD_FORMAT, _CARD_FILE_BYTES_MAX)
    card = decode_part(path, content, "card", Card)
    if content != readable_card(card):
        raise NotGenuine(
            Message.of("the readable part of {path} is not what was signed: ask for the card again", path=path)
        )
    check_card(card)
    return card


def readable_card(card: Card) -> dict[str, Any]:
    """The readable part of a card file, with keys and fingerprints in hexadecimal."""
    body = card.body
    return {
        "format": _CARD_FORMAT,
        "org": body.org,
        "sequence": body.sequence,
        "organisation_key": body.organisation_key.hex(),
        "node_key": body.node_key.hex(),
        "data_key": body.data_key.hex(),
        "certificate_sha256": hashlib.sha256(body.tls_certificate).hexdigest(),
        "certificate_until": _iso(body.tls_until_ms),
        "addresses": list(body.addresses),
    }


def _iso(time_ms: int) -> str:
    """Format a block time as ISO 8601 in UTC, or as the raw number if it is out of range."""
    try:
        return datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).isoformat(timespec="milliseconds")
    except OverflowError, ValueError:
        return str(time_ms)


def to_json(content: dict[str, Any]) -> bytes:
    """Indented JSON that ends with a line break."""
    return (json.dumps(content, indent=2, ensure_ascii=False) + "\n").encode()


def from_json(path: Path, own_format: str, bytes_max: int) -> dict[str, Any]:
    """Read a JSON object with a `format` field. Raises `FileMissing`, `FileDamaged`, `NewerFormat`."""
    raw = read_bounded(path, bytes_max)
    try:
        content = read_object(raw)
    except ValueError as error:
        raise FileDamaged(
            Message.of("{path} is not a valid JSON object with unique keys: ask for the file again", path=path)
        ) from error
    check_tag(path, str(content.get("format")).encode(errors="replace"), own_format.encode())
    return content


def decode_part[T](path: Path, content: dict[str, Any], name: str, kind: type[T]) -> T:
    """Remove the base64 field `name` from `content` and decode it. Raises `FileDamaged`."""
    text = content.pop(name, None)
    if not isinstance(text, str):
        raise FileDamaged(
            Message.of("{path} has no {name!r} field: check that it is the right file", path=path, name=name)
        )
    try:
        return decode(kind, base64.b64decode(text, validate=True))
    except (binascii.Error, DecodeError, ValueError) as error:
        raise FileDamaged(
            Message.of("the {name!r} field of {path} is damaged: ask for the file again", name=name, path=path)
        ) from error
