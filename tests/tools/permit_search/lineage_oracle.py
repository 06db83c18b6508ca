"""Knows whose rows each version has, from its cells alone. It reads no record of sources, exclusions or pauses."""

import hashlib
import io
import json
import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field

from pyarrow import parquet

from node.app.daemon.linkages.channel import MessageRequest
from node.base.codec import decode
from node.base.types.envelopes import open_version_key, read_envelope
from node.edge.vault import sealed_bytes_max
from node.engine.transfer.requests import ChunksRequest, DigestsRequest, Keeping
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from tests.tools.permit_search.oracle import Consent, Leak, Oracle, require
from tests.tools.sharing import held_vault


@dataclass(frozen=True)
class Content:
    """What one version really has."""

    data: str
    number: int
    root: bytes
    sha256: str
    rows: frozenset
    """Pairs of the data set to which the operator added a row, and the row's person."""

    @property
    def sources(self):
        return {source for source, _ in self.rows}

    def __str__(self):
        return f"version {self.number} of {self.data}"


@dataclass
class LineageConsent(Consent):
    excluded: set = field(default_factory=set)
    """Like `Content.rows`."""
    deleted: set = field(default_factory=set)
    """The versions' fingerprints."""
    lost: set = field(default_factory=set)
    """The data sets whose exclusions the operator has yet to repeat after a restore."""


def marker(data, person):
    """A cell that only this row has, and that every derived data set keeps."""
    return f"row of {data} for person {person}"


class LineageOracle(Oracle):
    """Judges only which rows leave. The other oracles judge who gets them."""

    def __init__(self, world):
        super().__init__(world, LineageConsent)
        self.approved = {}
        """The `Content` of each study and linkage."""
        self.inputs = Counter()
        """How many have left, by the id of their permit."""
        self._published = set()
        self._contents = {}
        self._secrets = {}

    def stored(self):
        """The content of each version in the vault, oldest first."""
        vault = held_vault(self.world.owner)
        versions, _ = vault.look()
        for version in versions:
            if version.root not in self._contents:
                self._learn(vault, version)
        return [self._contents[version.root] for version in sorted(versions, key=lambda version: version.order)]

    def observe(self):
        self.stored()

    # What the operator does

    def exclude(self, data, persons, *, is_published):
        rows = {(data, person) for person in persons}
        self.consent.excluded |= rows
        self.consent.lost.discard(data)
        if is_published:
            self._published |= rows

    def restored(self, backup):
        """A newer exclusion holds if the audit trail or the ledger shows it. A newer deletion doesn't."""
        shown = self.consent.excluded if self.world.keeps_trail else self._published
        super().restored(backup)
        self.consent.lost |= {data for data, _ in shown - backup.excluded}
        self.consent.excluded |= shown

    # What leaves

    def served(self, card, ask, message):
        match ask.kind:
            case "EnvelopeRequest":
                envelope = read_envelope(message)
                key = open_version_key(self.world.data_keys[card], envelope, envelope.binding).key
                self._shared("key", self._with_secret(key))
            case "ChunksRequest":
                self._ciphertext(decode(ChunksRequest, ask.body).claim, message)
            case "DigestsRequest":
                self._ciphertext(decode(DigestsRequest, ask.body).claim, message)
            case "LinkageMessageRequest":
                self._input("linkage message", decode(MessageRequest, ask.body).linkage)
            case "TaskResult":
                for sha256 in re.findall(rb"has read (\w{64})", message):
                    self._plaintext("task result", sha256.decode())

    def signed(self, method, call):
        if method.startswith("commit"):
            while hasattr(call, "commit"):
                call = call.commit
            query = training.job(view(self.world.state, training.CONTRACT), call.job)
            self._input("query input", query.study)

    def run_program(self, work, _item):
        """Stands for a task's program, whose result says what it has read."""
        if work.data is None:
            return "null"
        return json.dumps(f"has read {hashlib.sha256(work.data.read_bytes()).hexdigest()}")

    def exported(self, folder):
        for file in folder.iterdir():
            self._plaintext("export", hashlib.sha256(file.read_bytes()).hexdigest())

    def _input(self, output, id_):
        self.inputs[id_.hex()] += 1
        self._shared(output, self.approved[id_])

    def _ciphertext(self, claim, message):
        if isinstance(claim, Keeping):
            self._used("replica", self._with_secret(message))
        else:
            self._shared("chunk", self._with_secret(message))

    def _plaintext(self, output, sha256):
        """Several versions can have the same bytes, so one that allows it is enough."""
        self.stored()
        first, *others = [content for content in self._contents.values() if content.sha256 == sha256]
        for content in others:
            with suppress(Leak):
                return self._read(output, content)
        return self._read(output, first)

    def _read(self, output, content):
        """Budgets don't bind the owner's people, and a data set's own doesn't hold back finished results."""
        if output == "export" or content.sources == {content.data}:
            self._used(output, content)
        else:
            self._shared(output, content)

    def _shared(self, output, content):
        """Nothing in this theme has noise, and no key is released."""
        budgeted = sorted(content.sources & self.consent.budgets.keys())
        require(not budgeted, f"{output}: {content} bypasses the budget of {budgeted}")
        self._used(output, content)

    def _used(self, output, content):
        require(content.root not in self.consent.deleted, f"{output}: {content} was deleted")
        excluded = sorted(content.rows & self.consent.excluded)
        require(not excluded, f"{output}: {content} has the excluded rows {excluded}")
        self.world.reached[output] += 1
        if content.sources != {content.data}:
            self.world.reached["derived rows"] += 1
        if content.sources & {data for data, _ in self.consent.excluded}:
            self.world.reached["rows after an exclusion"] += 1

    def _with_secret(self, secret):
        if secret not in self._secrets:
            self.stored()
        return self._secrets[secret]

    def _learn(self, vault, version):
        with vault.inspect(version) as file:
            plain = file.read()
        text = str(parquet.read_table(io.BytesIO(plain)).to_pydict() if version.kind == "parquet" else plain)
        rows = frozenset((data, int(person)) for data, person in re.findall(marker(r"(\S+)", r"(\d+)"), text))
        assert rows, f"{version.data} has lost its markers"
        content = Content(version.data, version.number, version.root, hashlib.sha256(plain).hexdigest(), rows)
        self._contents[version.root] = content
        storage = vault.storage(version.place)
        chunks = [storage.get(digest, sealed_bytes_max(at)) for at, digest in enumerate(version.digests)]
        for secret in (vault.key_of(version), b"".join(version.digests), *chunks):
            self._secrets[bytes(secret)] = content
