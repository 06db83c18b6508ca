"""Reads, signs and writes the genesis file, which is passed between the founders until all have signed it.

The file is JSON with a human-readable part and the exact signed bytes; reading checks that the two match. This module
only checks the founders' signatures. `node.ledger.genesis` checks that a chain can start from it.
"""

import base64
import binascii
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.base.codec import encode
from node.base.crypto import verify
from node.base.messages import Message
from node.base.ports import Signer
from node.base.types import (
    PROTOCOL_VERSION,
    Card,
    Genesis,
    GenesisBody,
    OrgId,
    Parameters,
    Predecessor,
    Signature,
    SuccessorBody,
    chain_id,
    genesis_signing_bytes,
    predecessor_of,
)
from node.edge.storage.errors import FileDamaged, NotGenuine
from node.edge.storage.files import PUBLIC_MODE, write_atomically
from node.edge.storage.formats import check_protocol
from node.edge.storage.identity import check_card, decode_part, from_json, readable_card, to_json

_GENESIS_FORMAT = "lepton genesis 1"
_SUCCESSOR_FORMAT = "lepton genesis 2"
"""Adds the predecessor of a refounded network."""
_GENESIS_FILE_BYTES_MAX = 8 << 20


@dataclass(frozen=True)
class GenesisDraft:
    """A genesis that some of its founders have signed."""

    body: GenesisBody
    signatures: Mapping[OrgId, Signature]
    """Valid signatures only."""

    @property
    def missing(self) -> tuple[OrgId, ...]:
        """The founders that have not signed yet."""
        return tuple(card.body.org for card in self.body.cards if card.body.org not in self.signatures)

    def complete(self) -> Genesis:
        """The genesis with all signatures. Raises `NotGenuine` if one is missing."""
        if self.missing:
            raise NotGenuine(f"the genesis is not signed by {', '.join(self.missing)}: pass the file on to them")
        return Genesis(
            body=self.body,
            signatures=tuple(self.signatures[card.body.org] for card in self.body.cards),
        )


def draft_genesis(
    name: str, time_ms: int, cards: Iterable[Card], parameters: Parameters, protocol: int = PROTOCOL_VERSION
) -> GenesisBody:
    """Make the genesis that the founders will sign. Raises `NotGenuine` for an invalid or repeated card."""
    ordered = sorted(cards, key=lambda card: card.body.org)
    orgs = [card.body.org for card in ordered]
    if not orgs:
        raise NotGenuine("a network needs at least one card")
    if len(set(orgs)) != len(orgs):
        raise NotGenuine("two cards have the same organisation: keep the newer one")
    for card in ordered:
        check_card(card)
    return GenesisBody(name=name, time_ms=time_ms, cards=tuple(ordered), parameters=parameters, protocol=protocol)


def write_genesis_draft(path: Path, body: GenesisBody, signatures: Mapping[OrgId, Signature] | None = None) -> None:
    """Write the body with the signatures so far. Raises `OSError`."""
    content = {
        **_readable(body),
        "signatures": {org: base64.b64encode(given).decode() for org, given in sorted((signatures or {}).items())},
        "genesis": base64.b64encode(encode(body, GenesisBody)).decode(),
    }
    if (predecessor := predecessor_of(body)) is not None:
        content["predecessor"] = base64.b64encode(encode(predecessor)).decode()
    write_atomically(path, to_json(content), mode=PUBLIC_MODE)


def sign_genesis(path: Path, org: OrgId, organisation: Signer) -> GenesisDraft:
    """Add the organisation's signature to the file. Raises the same errors as `read_genesis_draft`."""
    draft = read_genesis_draft(path)
    if predecessor_of(draft.body) is not None:
        raise NotGenuine(
            Message.of("{path} continues another network, so only {lepton network refound} may sign it", path=path)
        )
    keys = {card.body.org: card.body.organisation_key for card in draft.body.cards}
    if keys.get(org) != organisation.public_key:
        raise NotGenuine(f"{path} does not list {org} with this organisation key: send your card to its author")
    signature = Signature(organisation.sign(genesis_signing_bytes(draft.body)))
    signed = GenesisDraft(draft.body, {**draft.signatures, org: signature})
    write_genesis_draft(path, signed.body, signed.signatures)
    return signed


def read_genesis_draft(path: Path) -> GenesisDraft:
    """Read a genesis file and verify its signatures. Raises `FileMissing`, `FileDamaged`, `NotGenuine`."""
    content = from_json(path, _SUCCESSOR_FORMAT, _GENESIS_FILE_BYTES_MAX)
    check_protocol(path, content.get("protocol"))
    body = decode_part(path, content, "genesis", GenesisBody)
    if "predecessor" in content:
        predecessor = decode_part(path, content, "predecessor", Predecessor)
        body = SuccessorBody(
            body.name, body.time_ms, body.cards, body.parameters, body.protocol, predecessor=predecessor
        )
    given = content.pop("signatures", None)
    if content != _readable(body):
        raise NotGenuine(f"the readable part of {path} is not what was signed: ask for the file again")
    if draft_genesis(body.name, body.time_ms, body.cards, body.parameters, body.protocol).cards != body.cards:
        raise NotGenuine(f"the cards in {path} are not in order: ask for the file again")
    return GenesisDraft(body, _checked_signatures(path, body, given))


def read_genesis(path: Path) -> Genesis:
    """Read a genesis that all founders have signed. Raises `FileMissing`, `FileDamaged`, `NotGenuine`."""
    return read_genesis_draft(path).complete()


def _checked_signatures(path: Path, body: GenesisBody, given: object) -> dict[OrgId, Signature]:
    if not isinstance(given, dict):
        raise FileDamaged(f"{path} has no 'signatures' field: it is not a genesis file")
    keys = {card.body.org: card.body.organisation_key for card in body.cards}
    message = genesis_signing_bytes(body)
    signatures: dict[OrgId, Signature] = {}
    for org, text in given.items():
        key = keys.get(org)
        if key is None or not isinstance(text, str):
            raise NotGenuine(f"{path} is signed by {org!r}, which is not a founder: ask for the file again")
        try:
            signature = base64.b64decode(text, validate=True)
        except (binascii.Error, ValueError) as error:
            raise FileDamaged(f"the signature of {org} in {path} is damaged: ask {org} to sign again") from error
        if not verify(key, message, signature):
            raise NotGenuine(f"the signature of {org} in {path} is invalid: ask {org} to sign again")
        signatures[org] = Signature(signature)
    return signatures


def readable_predecessor(predecessor: Predecessor) -> dict[str, Any]:
    """The old chain and its last block, for JSON."""
    return {"chain": predecessor.chain.hex(), "height": predecessor.height, "block": predecessor.block.hex()}


def _readable(body: GenesisBody) -> dict[str, Any]:
    predecessor = predecessor_of(body)
    return {
        "format": _GENESIS_FORMAT if predecessor is None else _SUCCESSOR_FORMAT,
        "name": body.name,
        "chain": chain_id(body).hex(),
        **({} if predecessor is None else {"continues": readable_predecessor(predecessor)}),
        "time_ms": body.time_ms,
        **({} if body.protocol == 1 else {"protocol": body.protocol}),
        "parameters": {name: getattr(body.parameters, name) for name in Parameters.__dataclass_fields__},
        "members": [readable_card(card) for card in body.cards],
    }
