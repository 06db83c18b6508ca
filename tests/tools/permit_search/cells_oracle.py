"""Decrypts whatever leaves the owner, as recipients that pool their keys could, and lets the model judge its cells."""

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from node.base.codec import decode
from node.base.types.envelopes import open_version_key, read_envelope
from node.edge.vault.chunks import ChunkPosition, open_chunk
from node.engine.tasks.requests import TaskInput
from node.engine.transfer.requests import ChunksRequest
from node.ledger.contracts import access
from node.ledger.contracts.contract import view
from tests.tools.permit_search.cell_files import HIDDEN, cells_in
from tests.tools.permit_search.cells_model import Model
from tests.tools.permit_search.oracle import Consent, Oracle

ROWS_CHUNK = 1
"""Chunk 0 is the manifest, and each table fits into the next one."""


class Withheld(AssertionError):
    """A recipient cannot get rows that its permit plainly covers."""


class CellsOracle(Oracle):
    def __init__(self, world):
        super().__init__(world, Consent)
        self.model = Model()
        self.delivered = set()
        """The pairs of a grant and a table, since the probes began."""
        self._keys = {}
        self._chunks = {}
        """Both are by data set and version."""

    def served(self, card, ask, message):
        org = card.body.org
        match ask.kind:
            case "EnvelopeRequest":
                envelope = read_envelope(message)
                binding = envelope.binding
                key = open_version_key(self.world.data_keys[card], envelope, binding)
                self._keys[binding.data, binding.version] = key
                self._rows(org, binding.basis, binding.data, binding.version)
            case "ChunksRequest":
                request = decode(ChunksRequest, ask.body)
                assert (request.start, request.stop) == (ROWS_CHUNK, ROWS_CHUNK + 1), "only the probes fetch"
                fetch = access.store.fetch(view(self.world.state, access.NAME), request.claim.fetch)
                self._chunks[fetch.data, fetch.version] = message
                self._rows(org, fetch.basis, fetch.data, fetch.version)
            case "TaskInput":
                if cells := cells_in(message):
                    self.model.judge_file(org, decode(TaskInput, ask.body).task, cells)
                    self.world.reached["task file"] += 1

    def run_program(self, _work, item):
        return item

    def require_promised(self):
        for grant, table in self.model.promised():
            if (grant, table) not in self.delivered:
                self.world.log("  WITHHELD:", str(table), "under", grant)
                raise Withheld(f"{table} did not reach the recipient of grant {grant.hex()[:8]}")
            if table is not self.model.permits[grant].promised:
                self.world.reached["later version"] += 1

    def _rows(self, org, grant, data, number):
        key, chunk = self._keys.get((data, number)), self._chunks.get((data, number))
        if key is None or chunk is None:
            return
        assert key.chunks == ROWS_CHUNK + 1
        cells = cells_in(open_chunk(AESGCM(key.key), ChunkPosition(data, key.id, ROWS_CHUNK, last=True), chunk))
        permit, table = self.model.judge_rows(org, grant, data, cells)
        self.delivered.add((grant, table))
        columns = {cell.column for cell in cells}
        situations = {
            f"rows by {permit.way}": True,
            "rows by extension": not permit.views[0].covers(table, columns) and permit.way != "rule",
            "rows of a copy": table.is_copy,
            "rows of a conversion": len(table.sources) == 1 and not table.is_copy,
            "rows of a join": len(table.sources) == 2,
            "rows for another purpose": permit.purpose != table.purpose,
            "rows after an opt-out": not table.persons <= {cell.person for cell in cells},
            "hidden part": bool(columns & HIDDEN),
            "nested field": any("." in column for column in columns),
        }
        self.world.reached.update(name for name, has_arisen in situations.items() if has_arisen)
