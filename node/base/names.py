"""Basic types: organisation names, digests, keys, heights and timestamps."""

import re
from functools import lru_cache
from typing import NamedTuple, NewType

from node.base.codec import register_check, register_size

OrgId = NewType("OrgId", str)
"""An organisation's name in the network: 1 to 63 of a-z, 0-9, '-' and '_', the first a letter or digit."""

Digest = NewType("Digest", bytes)
"""A hash of 32 bytes: BLAKE3 for the encrypted chunks of data sets, SHA-256 for everything else."""

PublicKey = NewType("PublicKey", bytes)
"""An Ed25519 or X25519 public key, 32 bytes."""

Signature = NewType("Signature", bytes)
"""An Ed25519 signature, 64 bytes."""

Height = NewType("Height", int)
"""A block's position in the chain. The genesis has height 0 and no block; the first block has height 1."""

FIRST_HEIGHT = Height(1)
ZERO_DIGEST = Digest(bytes(32))
GENESIS_HEIGHT = Height(0)

_ORG_ID_CHARACTERS_MAX = 63
"""Checked before the cache lookup, because a peer may send megabytes in place of a name."""
_ORG_ID = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}\Z")
# Not \d, whose meaning depends on Python's version of Unicode.
_DATA_NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}\Z")
_NAME_CACHE_SIZE = 1_024
"""The size of the name validation cache. Every message contains names, mostly the same ones."""


def is_org_id(text: str) -> bool:
    """Whether `text` can be an organisation's name."""
    return len(text) <= _ORG_ID_CHARACTERS_MAX and _matches_org_id(text)


@lru_cache(maxsize=_NAME_CACHE_SIZE)
def _matches_org_id(text: str) -> bool:
    return _ORG_ID.match(text) is not None


def is_data_name(text: str) -> bool:
    """Whether `text` can be a data set's name, without the owner."""
    return _DATA_NAME.match(text) is not None


def data_owner(data: str) -> OrgId | None:
    """The owner in a data set's full name, `owner/name`; None if `data` has another form."""
    owner, slash, name = data.partition("/")
    return OrgId(owner) if slash and is_org_id(owner) and is_data_name(name) else None


register_size(Digest, 32)
register_size(PublicKey, 32)
register_size(Signature, 64)
register_check(OrgId, is_org_id)
register_check(Height, lambda height: height >= 0)


def earliest(*moments_ms: int | None) -> int | None:
    """The earliest of these times; None if all are None."""
    first = None
    for moment_ms in moments_ms:
        if moment_ms is not None and (first is None or moment_ms < first):
            first = moment_ms
    return first


class Instant(NamedTuple):
    """The current time on two clocks.

    Deadlines use `mono_ms`, which does not change when the clock is corrected. `wall_ms` is only compared with block
    times.
    """

    mono_ms: int
    """Milliseconds of a clock that never goes backwards, from an arbitrary start."""
    wall_ms: int
    """Milliseconds since 1970-01-01 UTC, by the machine's clock."""
