"""Shows the operator where the journal differs from the ledger: in the status, and in the ledger's lists."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from node.app.daemon.consent.pending import PendingState
from node.app.daemon.queries import Query
from node.app.daemon.queries.access import read_access
from node.app.daemon.queries.agreements import IN_FORCE, read_agreements
from node.app.daemon.queries.grants import read_grants
from node.app.daemon.queries.sharing import read_sharing
from node.app.folder.permits.approvals import option_rows
from node.app.folder.permits.gate import Gate
from node.app.folder.permits.overview import UNREADABLE, claims_of, is_stopped_job, label_of, undecided, withdrawal_stop
from node.app.folder.permits.shown import Shown, id_in
from node.app.folder.permits.store import JournalFile
from node.base.codec import decode, encode
from node.base.ports import StateReader
from node.base.types import Digest, data_owner, is_org_id
from node.core.permits import Journal, Kind, Name, Output, Permit, Refusal, gate
from node.edge.storage import FileSealer, MemberKeys
from node.engine.capability import Capability
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView
from node.operator import LISTED_MAX, data_shapes, topics
from node.operator.study_shapes import StudySummary

_GRANT_STATES: Final = {Refusal.STOPPED: "revoked", Refusal.EXPIRED: "lapsed"}


class ConsentReport(Capability):
    """Every role reads what it reports, so it takes only ids, states and public reasons from the journal."""

    def __init__(self, own_gate: Gate, pending: PendingState, is_stale: Callable[[], bool]) -> None:
        self._is_stale = is_stale
        self._org = own_gate.org
        self._gate = own_gate
        self._pending = pending
        self._revision: object = None
        self._status: Mapping[str, Any] = {}

    def status(self) -> Mapping[str, Any]:
        try:
            state = self._state()
            journal = self._gate.journal.read()
        except OSError as error:
            return {"unconfirmed": [], "permits_error": str(error)}
        if self._is_stale():
            # A restored member replays old keys and consent, which would raise false alarms.
            return {"unconfirmed": [], "permits_error": None}
        if self._revision != (revision := (state.revision, journal.length)):
            claims = claims_of(Shown(self._org, state, journal))
            waiting = [_summary(claim) for claim in undecided(journal, claims or [])[:LISTED_MAX]]
            self._status = {"unconfirmed": waiting, "permits_error": UNREADABLE if claims is None else None}
            self._revision = revision
        return self._status

    def topics(self) -> Mapping[str, Query]:
        """The lists of shared data, with pending withdrawals, and with what this member doesn't honour marked."""
        return {
            **topics.ACCESS.bind(self._read_access),
            **topics.AGREEMENTS.bind(self._read_agreements),
            **topics.GRANTS.bind(self._read_grants),
            **topics.SHARING.bind(self._read_sharing),
        }

    def is_stopped(self, job: JobView) -> bool:
        """Whether this member has stopped a job, which may go on without it."""
        return self._org in (job.proposer, *job.terms.participants) and is_stopped_job(self._journal(), job)

    def with_stop(self, study: StudySummary) -> StudySummary:
        """A study needs all its owners, so one's stop ends it."""
        if self._org not in (study["proposer"], *study["owners"]) or study["state"] in ("withdrawn", "refused"):
            return study
        stop = withdrawal_stop(self._journal(), Name.of(Kind.STUDY, study["id"]))
        if stop is None:
            return study
        reason = f"{self._org} withdrew: {stop.reason}"
        return {**study, "state": "withdrawn", "reason": reason, "awaited": [], "paused": False}

    def _read_access(
        self, state: StateReader, request: str = "", org: str = "", data: str = ""
    ) -> list[data_shapes.Request]:
        requests = read_access(self._state(), request, org, data)
        journal = self._journal()
        for entry in requests:
            if entry["stands"] and (refusal := self._why_not(journal, id_in(entry["id"]))):
                entry["stands"] = False
                entry["why_not"] = f"The ledger shows this grant, but {refusal.value}"
                if refusal is Refusal.STOPPED:
                    entry["state"] = "revoked"
        return requests

    def _read_grants(self, state: StateReader, org: str) -> list[data_shapes.DataGrant]:
        grants = read_grants(self._state(), org)
        journal = self._journal()
        for grant in grants:
            if grant["state"] == "granted" and (refusal := self._why_not(journal, id_in(grant["id"]))):
                grant["state"] = _GRANT_STATES.get(refusal, "unconfirmed")
        return grants

    def _read_sharing(self, state: StateReader, data: str = "", owner: str = "") -> list[data_shapes.DataSet]:
        data_sets = read_sharing(self._state(), data, owner)
        journal = self._journal()
        for data_set in data_sets:
            for key, value in view(self._pending, sharing.NAME).scan(f"grant/{data_set['data']}/"):
                org = key.rpartition("/")[2]
                if org in data_set["authorized"] and self._why_not(journal, decode(sharing.Grant, value).transaction):
                    data_set["authorized"].remove(org)
        return data_sets

    def _read_agreements(self, state: StateReader, agreement: str = "") -> list[data_shapes.Agreement]:
        agreements = read_agreements(self._state(), agreement)
        journal = self._journal()
        for entry in agreements:
            name = Name.of(Kind.AGREEMENT, entry["id"])
            if entry["state"] != IN_FORCE or self._org not in map(data_owner, entry["data"]):
                continue
            if journal.stop(name) is not None:
                entry["state"] = "withdrawn"
            elif journal.permit(name) is None:
                entry["state"] = "unconfirmed"
        return agreements

    def _why_not(self, journal: Journal, grant: Digest) -> Refusal | None:
        """Why this member doesn't honour a grant of its own data."""
        basis = access.basis(self._pending, grant)
        if basis is None:
            return Refusal.NO_PERMIT
        if data_owner(basis.data) != self._org:
            return None
        use = self._gate.use(Name.of(Kind.GRANT, grant), encode(basis), Output.FILE, [basis.recipient])
        return gate.why_not(journal, use, self._gate.clock.now().wall_ms)

    def _state(self) -> PendingState:
        self._pending.refresh()
        return self._pending

    def _journal(self) -> Journal:
        """An unreadable journal permits nothing. The status reports it."""
        try:
            return self._gate.journal.read()
        except OSError:
            return Journal()


def read_study_options(journal: JournalFile, keys: MemberKeys, state: StateReader, study: str) -> dict[str, str]:
    """The decrypted options of a study's permit. They may quote the data, so only `permits.show` asks for them."""
    permit = journal.read().last(Name.of(Kind.STUDY, study))
    return {} if permit is None else dict(option_rows(permit, FileSealer(*keys.data)))


def _summary(claim: Permit) -> dict[str, str]:
    name = claim.name
    what = label_of(name)
    if name.kind is Kind.MEMBER and is_org_id(name.subject):
        what = f"new keys of {name.subject}"
    return {"id": name.id, "kind": name.kind.name.lower(), "what": what}
