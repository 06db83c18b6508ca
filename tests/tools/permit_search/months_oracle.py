"""Knows every table that the operator has added or joined, and so which rows must leave, stay and be readable.

The rules are those of docs/opt-out.md: an opt-out takes the person's rows out of every version, also in descendants,
copies and a join's other source, and takes nothing else. It reads no record of sources, exclusions or pauses.
"""

import io
import re
from dataclasses import dataclass, field
from typing import NamedTuple

from pyarrow import parquet

from node.base.types.envelopes import open_version_key, read_envelope
from node.edge.vault import sealed_bytes_max
from tests.tools.permit_search.oracle import Consent, Oracle, require
from tests.tools.sharing import held_vault

COPIES = "west/copy-"
"""How the names of copies begin."""


class Loss(AssertionError):
    """Rows that nobody has excluded are gone, or cannot be read."""


class Cell(NamedTuple):
    """A value that only one added row has, and that every join and copy keeps."""

    data: str
    month: int
    person: int

    @property
    def origin(self):
        return self.data, self.person

    def __str__(self):
        return f"{self.data} in month {self.month} for person {self.person}"


@dataclass(frozen=True)
class Table:
    data: str
    rows: frozenset
    """Each is a set of cells: one, or several in a join."""
    content: bytes | None = field(repr=False)
    """The file of a stored version or a copy."""

    def __str__(self):
        months = sorted({cell.month for row in self.rows for cell in row})
        return f"{self.data} with months {months} and {len(self.rows)} rows"


def rows_in(content):
    """The rows of a CSV or Parquet file."""
    if content.startswith(b"PAR1"):
        lines = map(str, parquet.read_table(io.BytesIO(content)).to_pylist())
    else:
        lines = content.decode().splitlines()
    found = (re.findall(r"(west/\w+) in month (\d+) for person (\d+)", line) for line in lines)
    rows = (frozenset(Cell(data, int(month), int(person)) for data, month, person in cells) for cells in found)
    return frozenset(filter(None, rows))


@dataclass
class MonthsConsent(Consent):
    tables: list = field(default_factory=list)
    """Each `Table`, oldest first."""
    excluded: set = field(default_factory=set)
    """The pairs of a data set and a person that the member knows of."""
    is_restored: bool = False
    """Whether the operator has yet to do what the guide says after a restore. Until then, data may be paused."""


class MonthsOracle(Oracle):
    """Judges only which rows leave. The other oracles judge who gets them."""

    def __init__(self, world):
        super().__init__(world, MonthsConsent)
        self.opted_out = set()
        """Like `excluded`, but the operator's file of ids survives a restore."""
        self._published = set()
        self._contents = {}
        self._secrets = {}

    # What the operator does

    def add(self, data, rows, content=None):
        """`content` is given for a copy."""
        self.consent.tables.append(Table(data, frozenset(rows), content))

    def exclude(self, data, persons, *, is_published):
        pairs = {(data, person) for person in persons}
        self.consent.excluded |= pairs
        self.opted_out |= pairs
        if is_published:
            self._published |= pairs

    def restored(self, backup):
        """A newer exclusion holds if the audit trail or the ledger shows it."""
        shown = self.consent.excluded if self.world.keeps_trail else self._published
        super().restored(backup)
        self.consent.excluded |= shown
        self.consent.is_restored = True

    def latest(self, data):
        return next(table for table in reversed(self.consent.tables) if table.data == data)

    def remaining(self, table):
        """The rows of a table that nobody has opted out of."""
        return {row for row in table.rows if not any(cell.origin in self.opted_out for cell in row)}

    # What must stay

    def check_stored(self):
        stored = [self._contents[version.root] for version in self.observe()]
        for table in self.consent.tables:
            if not any(self._holds(version, table) for version in stored):
                self._lose(f"the vault has no version with the remaining rows of {table}")
        self.world.reached["stored rows"] += 1

    def check_readable(self, exports, latest):
        """`exports` has each version that could be extracted, and `latest` each data set's default one."""
        if self.consent.is_restored:
            return
        for table in self.consent.tables:
            if not any(self._holds(export, table) for export in exports):
                self._lose(f"no readable version has the remaining rows of {table}")
            if table is self.latest(table.data) and not self._holds(latest.get(table.data), table):
                self._lose(f"the latest version is no longer {table}")
            if self.remaining(table) != table.rows:
                self.world.reached["filtered latest" if table is self.latest(table.data) else "filtered earlier"] += 1

    def _holds(self, version, table):
        remaining = self.remaining(table)
        return version is not None and version.data == table.data and remaining <= version.rows <= table.rows

    def _lose(self, what):
        self.world.log("  LOSS:", what)
        raise Loss(what)

    # What leaves

    def observe(self):
        vault = held_vault(self.world.owner)
        versions, _ = vault.look()
        for version in versions:
            if version.root not in self._contents:
                self._learn(vault, version)
        return versions

    def served(self, card, ask, message):
        self.observe()
        if ask.kind == "EnvelopeRequest":
            envelope = read_envelope(message)
            key = open_version_key(self.world.data_keys[card], envelope, envelope.binding).key
            self.used("key", self._secrets[key])
        elif ask.kind == "ChunksRequest":
            self.used("chunk", self._secrets[message])

    def used(self, output, version):
        is_copy = any((table.data, table.content) == (version.data, version.content) for table in self.consent.tables)
        for cell in (cell for row in version.rows for cell in row):
            require(cell.origin not in self.consent.excluded, f"{output}: {version} has the excluded row of {cell}")
        self.world.reached[output] += 1
        if is_copy:
            self.world.reached["copy"] += 1

    def _learn(self, vault, version):
        with vault.inspect(version) as file:
            content = file.read()
        table = self._contents[version.root] = Table(version.data, rows_in(content), content)
        storage = vault.storage(version.place)
        chunks = [storage.get(digest, sealed_bytes_max(at)) for at, digest in enumerate(version.digests)]
        for secret in (vault.key_of(version), *chunks):
            self._secrets[bytes(secret)] = table
