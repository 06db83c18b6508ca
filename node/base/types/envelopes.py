"""Key envelopes: the key of one data set version, encrypted for an authorised member (HPKE, RFC 9180).

An envelope carries a plaintext `Binding` that says what the key is for. The ciphertext is bound to it, so it cannot be
altered. Members exchange envelopes directly; the ledger records only their digests.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.base.codec import DecodeError, decode, encode
from node.base.crypto import SealError, digest, open_sealed_with_any, seal
from node.base.names import Digest, OrgId, PublicKey

KEY_BYTES = 32
VERSION_ID_BYTES = 16
DIGESTS_MAX = 4_096
"""If a version has more chunks than this, the envelope does not contain their digests. The recipient then requests them
and checks them against the root on the ledger."""
ENVELOPE_BYTES_MAX = 256 << 10


class EnvelopeRefused(ValueError):
    """The envelope is malformed, has the wrong binding, or cannot be decrypted."""


@dataclass(frozen=True, slots=True)
class Binding:
    """What the key in an envelope is for."""

    chain: Digest
    agreement: Digest | None
    data: str
    """`owner/name`."""
    version: int
    basis: Digest
    """The grant's id: the transaction of a granted request, or of an `authorize`."""
    recipient: OrgId


@dataclass(frozen=True, slots=True)
class VersionKey:
    """What is needed to decrypt a version's chunks."""

    key: bytes
    """AES-256-GCM, 32 bytes."""
    id: bytes
    """Random bytes (16) to which the encryption of each chunk is bound."""
    kind: str
    chunks: int
    """The number of chunks, including the manifest, which is chunk 0."""
    digests: tuple[Digest, ...]
    """The digests of all encrypted chunks in order; empty if there are more than `DIGESTS_MAX`."""


@dataclass(frozen=True, slots=True)
class Envelope:
    """An encrypted `VersionKey`."""

    binding: Binding
    sealed: bytes


def seal_version_key(recipient_key: PublicKey, content: VersionKey, binding: Binding) -> Envelope:
    """Encrypt for the recipient's data key. Each call returns different bytes."""
    assert len(content.digests) in (0, content.chunks), "all digests or none"
    assert len(content.digests) <= DIGESTS_MAX, "digests beyond the maximum are fetched"
    return Envelope(binding, seal(recipient_key, encode(content), _info(binding)))


def open_version_key(data_keys: Iterable[bytes], envelope: Envelope, wanted: Binding) -> VersionKey:
    """Decrypt an envelope that is for `wanted`, with any of the data keys.

    Raises `EnvelopeRefused`.
    """
    _require_same(envelope.binding, wanted)
    try:
        content = decode(VersionKey, open_sealed_with_any(data_keys, envelope.sealed, _info(wanted)))
    except SealError as error:
        raise EnvelopeRefused(
            "cannot decrypt the key envelope: it is corrupt, or was encrypted to a key that this member does not have"
        ) from error
    except DecodeError as error:
        raise EnvelopeRefused("the key envelope does not contain a valid data set key") from error
    is_valid = (
        len(content.key) == KEY_BYTES
        and len(content.id) == VERSION_ID_BYTES
        and content.chunks > 0
        and len(content.digests) in (0, content.chunks)
    )
    if not is_valid:
        raise EnvelopeRefused("the key envelope does not contain a valid data set key")
    return content


def read_envelope(data: bytes) -> Envelope:
    """Decode an envelope that a peer sent. Raises `EnvelopeRefused`."""
    if len(data) > ENVELOPE_BYTES_MAX:
        raise EnvelopeRefused(f"the key envelope has {len(data)} bytes; the limit is {ENVELOPE_BYTES_MAX}")
    try:
        return decode(Envelope, data)
    except DecodeError as error:
        raise EnvelopeRefused("the key envelope is malformed") from error


def envelope_digest(envelope: Envelope) -> Digest:
    """The digest that is recorded on the ledger."""
    return Digest(digest("lepton/envelope", encode(envelope)))


def _info(binding: Binding) -> bytes:
    return b"lepton/envelope\x00" + encode(binding)


def _require_same(actual: Binding, wanted: Binding) -> None:
    """Raise `EnvelopeRefused` with the first difference, if there is one."""
    if actual == wanted:
        return
    comparisons = (
        ("data set", actual.data, wanted.data),
        ("version", str(actual.version), str(wanted.version)),
        ("request", actual.basis.hex(), wanted.basis.hex()),
        ("agreement", _agreement(actual), _agreement(wanted)),
        ("recipient", actual.recipient, wanted.recipient),
        ("network", actual.chain.hex(), wanted.chain.hex()),
    )
    subject, received, expected = next(line for line in comparisons if line[1] != line[2])
    raise EnvelopeRefused(f"the key envelope is for {subject} {received}, expected {expected}")


def _agreement(binding: Binding) -> str:
    return "none" if binding.agreement is None else binding.agreement.hex()
