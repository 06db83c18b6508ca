"""HTML pages that embed the proofs from which they are rendered: model cards and statistical results.

The verifier renders the page again and compares the text, so it never has to parse HTML or decide whether some markup
hides a claim.
"""

import base64
import html
import io
import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path
from typing import Final

from node.base.codec import decode
from node.base.errors import ExplainedError
from node.base.types import Genesis, chain_id, predecessor_of
from node.ledger.audit.excerpt import Excerpt

FILE_BYTES_MAX: Final = 32 << 20
PROOF_BYTES_MAX: Final = 32 << 20
"""Limit on the decompressed proofs. A training round of four members takes about 5 KiB."""
QUOTED_CHARACTERS: Final = 100


@dataclass(frozen=True, slots=True)
class PageKind:
    """One kind of page. The methods raise `error`."""

    element_id: str
    name: str
    short_name: str
    latest_format: int
    error: type[ExplainedError]

    def element(self, version: int, proof: str) -> str:
        """The markup that holds the output of `pack`."""
        return f'<template id="{self.element_id}" data-format="{version}">{proof}</template>'

    def read(self, path: Path) -> bytes:
        """A page's content. Also raises `OSError`."""
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
        if len(content) > FILE_BYTES_MAX:
            raise self.error(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB, so it is not a {self.name}")
        # Mail, editors and version control may add a byte order mark, CRLF line ends or final whitespace. None shows.
        return content.removeprefix(b"\xef\xbb\xbf").replace(b"\r\n", b"\n").rstrip(b" \t\n") + b"\n"

    def unpack[T](
        self, path: Path, content: bytes, embedded: type[T], by_format: Mapping[int, type[T]] | None = None
    ) -> tuple[int, str, T]:
        """The format, the proof element's text, and the data in it, which is not verified yet.

        The data has the type `embedded`, unless `by_format` has another for the format.
        """
        pattern = f'<template id="{self.element_id}" data-format="([0-9]{{1,6}})">([A-Za-z0-9+/=\n]*+)</template>'
        match = re.search(pattern.encode(), content)
        if match is None:
            raise self.error(f"{path} has no intact proof: it is not a {self.name}, is incomplete, or was changed")
        if not 1 <= (version := int(match[1])) <= self.latest_format:
            known = "format 1" if self.latest_format == 1 else f"1 to {self.latest_format}"
            raise self.error(
                f"{path} has {self.short_name} format {version}, but this Lepton reads {known}; upgrade Lepton"
            )
        try:
            inflater = zlib.decompressobj()
            compressed = base64.b64decode(match[2].replace(b"\n", b""), validate=True)
            encoded = inflater.decompress(compressed, PROOF_BYTES_MAX)
            if not inflater.eof or inflater.unused_data:
                raise ValueError(f"it is truncated, has extra data, or exceeds {PROOF_BYTES_MAX >> 20} MiB")
            return version, match[2].decode(), decode((by_format or {}).get(version, embedded), encoded)
        except (ValueError, zlib.error) as error:
            raise self.error(f"the proof in {path} is damaged: {error}") from error

    def require_network(self, path: Path, excerpt: Excerpt, genesis: Genesis) -> None:
        """Check that the proofs claim to be from this network."""
        claimed, chain = excerpt.path.target.header.chain, chain_id(genesis.body)
        if (predecessor := predecessor_of(genesis.body)) is not None and claimed == predecessor.chain:
            raise self.error(
                f"{path} names the chain from before the network was refounded; verify it with the old genesis file, "
                f"which the founders keep as retired/{claimed.hex()[:16]}/genesis.json"
            )
        if claimed != chain:
            raise self.error(
                f"{path} is from another network: it has the chain id {claimed.hex()[:16]}, and the genesis file "
                f"has {chain.hex()[:16]}"
            )

    def require_unchanged(self, path: Path, content: bytes, expected: str) -> None:
        """Check that a page is what its proofs render to."""
        if content != expected.encode():
            difference = _first_difference(content, expected.encode())
            raise self.error(
                f"{path} was changed after it was created: {difference}. Do not trust this {self.short_name}"
            )


def pack(encoded: bytes) -> str:
    """The text of a proof element."""
    return base64.encodebytes(zlib.compress(encoded)).decode()


def _first_difference(actual: bytes, expected: bytes) -> str:
    lines = enumerate(zip_longest(io.BytesIO(actual), io.BytesIO(expected), fillvalue=b""), 1)
    number, pair = next((number, pair) for number, pair in lines if pair[0] != pair[1])
    column = next(at for at, (a, b) in enumerate(zip_longest(*pair)) if a != b)
    start = max(0, column - QUOTED_CHARACTERS // 2)
    found, proven = (
        html.unescape(line[start : start + QUOTED_CHARACTERS].decode(errors="ignore")).rstrip("\n") for line in pair
    )
    return f"line {number} has {found!r} where the proof gives {proven!r}"
