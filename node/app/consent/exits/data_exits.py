"""Asks the gate before a data set's key, chunks or record leaves. The reasons may be published."""

from dataclasses import dataclass
from functools import partial

from node.app.consent.datasets.status import Action, Statuses
from node.app.consent.entries.access_rules import FETCHES, counted
from node.app.consent.entries.grant_terms import own_terms
from node.app.consent.entries.shown import Shown, replica_terms
from node.app.consent.exits.grant_versions import decide_version, why_other_version
from node.app.consent.lifecycle.gate import Gate
from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Journal, Kind, Name, Output, Refusal, Release, Use
from node.core.permits.slots import DownloadSlot, FetchSlot, ReplicaSlot
from node.core.permits.status import DataStatus
from node.engine.transfer.requests import (
    ChunksRequest,
    DigestsRequest,
    EnvelopeRequest,
    Keeping,
    RecordRequest,
)
from node.ledger.contracts import access, replicas
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class DataExits:
    """A replica of another member's data needs no permit: it is ciphertext whose key only its owner gives out."""

    gate: Gate
    state: StateReader
    statuses: Statuses

    def may_seal(self, basis: access.Basis, version: int) -> bool:
        """Whether a version's key may be encrypted for the recipient of this grant."""
        if not self._releases_rows(basis) or self.gate.why_not(self._use(basis, basis.recipient)):
            return False
        shown = Shown(self.gate.org, self.state, self.gate.journal.read())
        return why_other_version(shown, self.statuses.folder, basis, version) is None

    def envelope(self, peer: OrgId, request: EnvelopeRequest) -> Refusal | None:
        """The key of a fetch."""
        return self._fetch(peer, request.fetch)

    def chunks(self, peer: OrgId, request: ChunksRequest | DigestsRequest) -> Refusal | None:
        """Ciphertext or its digests, for a fetch or a replica."""
        if isinstance(request.claim, Keeping):
            return self.replica(peer, request.claim)
        return self._fetch(peer, request.claim.fetch)

    def replica(self, peer: OrgId, request: RecordRequest | Keeping) -> Refusal | None:
        """What the holder of a replica stores."""
        if data_owner(request.data) != self.gate.org:
            return None
        name = Name.of(Kind.REPLICA, request.data, request.version, peer)
        terms = replica_terms(self.state, replicas.Replicate(request.data, request.version, peer))
        use = self.gate.use(name, terms, Output.FILE, [peer])
        return self.gate.release(use, ReplicaSlot(request.data, request.version, peer).key)

    def _fetch(self, peer: OrgId, id_: Digest) -> Refusal | None:
        fetch = access.store.fetch(view(self.state, access.NAME), id_)
        basis = None if fetch is None else access.basis(self.state, fetch.basis)
        if fetch is None or basis is None or fetch.data != basis.data:
            return Refusal.NO_PERMIT
        if data_owner(basis.data) != self.gate.org:
            return None
        if refusal := self._rows(peer, basis, fetch.version, id_):
            return refusal
        self.gate.journal.reconcile(partial(counted, what=FETCHES, id_=id_, basis=basis))
        self.gate.journal.reconcile(partial(_served, id_, fetch))
        return None

    def _rows(self, peer: OrgId, basis: access.Basis, version: int, fetch: Digest) -> Refusal | None:
        if not self._releases_rows(basis):
            return Refusal.OTHER_TERMS
        use = self._use(basis, peer, self.statuses.of_registered(basis.data, version, Action.SHARE))
        if refusal := self.gate.why_not(use) or decide_version(self.gate, self.statuses, basis, version, fetch):
            return refusal
        if access.store.sealed(view(self.state, access.NAME), basis.id, version) is None:
            # There is no key to send yet, and a peer must not fill the journal by naming versions.
            return None
        return self.gate.release(use, DownloadSlot(version, basis.id).key)

    def _releases_rows(self, basis: access.Basis) -> bool:
        """Without a permit, the gate gives the reason."""
        terms = own_terms(self.gate.journal.read(), basis.id)
        return access.releases_rows(basis) and (terms is None or terms.releases_rows)

    def _use(self, basis: access.Basis, peer: OrgId, status: DataStatus | None = None) -> Use:
        return self.gate.use(Name.of(Kind.GRANT, basis.id), encode(basis), Output.ROWS, [peer], status)


def _served(id_: Digest, fetch: access.Fetched, journal: Journal) -> list[Release]:
    """The entry for a fetch that the gate has allowed, once there is a key to send."""
    slot = FetchSlot(id_, fetch.basis).key
    if journal.release(slot) is not None or journal.release(DownloadSlot(fetch.version, fetch.basis).key) is None:
        return []
    return [Release(Name.of(Kind.GRANT, fetch.basis), slot)]
