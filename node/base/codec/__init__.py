"""The canonical binary encoding of everything that is signed, hashed, stored or sent between members.

`encode` and `decode` follow the type hints of frozen dataclasses:

===================  =====================================================================
type                 bytes
===================  =====================================================================
``bool``             one byte, 0 or 1
``int``              eight bytes, big-endian, two's complement
``IntEnum``          one byte
``bytes``, ``str``   length in four bytes, then the bytes (UTF-8)
sized ``NewType``    exactly `SIZES[type]` bytes, no length
``tuple[T, ...]``    count in four bytes, then the items
``T | None``         one byte, 0 or 1, then the value
dataclass            its fields in order; if `versioned`, 0xFF and the version come first
                     unless that has its original value
``A | B``            one byte, the index in the union, then the dataclass
===================  =====================================================================

Each value has exactly one encoding, and `decode` rejects all others, so that a signed value always has the same bytes.
A count that exceeds the remaining input is rejected before anything is allocated for it.
"""

from node.base.codec.hints import DecodeError, caches_encoding, register_check, register_size, versioned
from node.base.codec.layout import decode, encode

__all__ = ["DecodeError", "caches_encoding", "decode", "encode", "register_check", "register_size", "versioned"]
