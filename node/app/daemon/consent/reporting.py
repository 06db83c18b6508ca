"""Shows the operator where the journal differs from the ledger: in the status, and in the ledger's lists."""

from collections.abc import Callable, Mapping
from typing import Any

from node.app.consent.entries.approvals import option_rows
from node.app.consent.entries.grant_terms import own_description
from node.app.consent.entries.ids import only_id
from node.app.consent.entries.shown import id_in
from node.app.consent.lifecycle.claim_reader import ClaimReader
from node.app.consent.lifecycle.gate import Gate
from node.app.consent.lifecycle.overview import (
    UNREADABLE,
    is_stopped_job,
    is_stopped_work,
    label_of,
    stopped_contracts,
    undecided,
    withdrawal_stop,
)
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.seen_terms import SeenTerms
from node.app.consent.lifecycle.store import JournalFile
from node.app.daemon.queries import Query
from node.app.daemon.queries.access import read_access
from node.app.daemon.queries.agreements import IN_FORCE, read_agreements
from node.app.daemon.queries.contracts import is_open, only_refuses, read_contract, read_contracts
from node.app.daemon.queries.grant_status import is_excluded, revoked_or_refused
from node.app.daemon.queries.grants import read_grants
from node.app.daemon.queries.sharing import read_sharing
from node.app.daemon.queries.tasks import read_tasks
from node.app.text.grant_text import terms_document
from node.app.text.words import word
from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.ports import StateReader, Writes
from node.base.types import Digest, Height, data_owner, is_org_id
from node.core.permits import Journal, Kind, Name, Output, Permit, Refusal, gate
from node.core.permits.status import USABLE
from node.edge.rpc import LISTED_MAX, data_shapes, topics
from node.edge.rpc.compute_shapes import LedgerTask
from node.edge.rpc.study_shapes import QuerySummary, StudySummary
from node.edge.storage import FileSealer, MemberKeys
from node.engine.capability import Capability
from node.ledger.contracts import access, sharing, tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView


class ConsentReport(Capability):
    """Every role reads what it reports, so it takes only ids, states, terms and public reasons from the journal."""

    def __init__(self, own_gate: Gate, pending: PendingState, seen: SeenTerms, is_stale: Callable[[], bool]) -> None:
        self._seen = seen
        self._is_stale = is_stale
        self._org = own_gate.org
        self._gate = own_gate
        self._pending = pending
        self._claims = ClaimReader(self._org, pending)
        self._revision: object = None
        self._status: Mapping[str, Any] = {}

    def on_block(self, height: Height, writes: Writes | None) -> None:
        self._claims.on_block(writes)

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
            claims = self._claims.read(journal)
            waiting = [_summary(claim) for claim in undecided(journal, claims or [])[:LISTED_MAX]]
            self._status = {"unconfirmed": waiting, "permits_error": UNREADABLE if claims is None else None}
            self._revision = revision
        return self._status

    def topics(self) -> Mapping[str, Query]:
        """The ledger's lists, with what this member has stopped or doesn't honour marked."""
        return {
            **topics.ACCESS.bind(self._read_access),
            **topics.AGREEMENTS.bind(self._read_agreements),
            **topics.CONTRACT.bind(self._read_contract),
            **topics.CONTRACTS.bind(self._read_contracts),
            **topics.GRANTS.bind(self._read_grants),
            **topics.IDS.bind(self._seen.ids),
            **topics.SHARING.bind(self._read_sharing),
            **topics.TASKS.bind(self._read_tasks),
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

    def with_query_stop(self, query: QuerySummary) -> QuerySummary:
        """A query that this member has stopped no longer needs its decision."""
        if not self._is_stopped_query(query):
            return query
        return {**query, "stopped_here": True, "decision": ""}

    def _is_stopped_query(self, query: QuerySummary) -> bool:
        takes_part = self._org in (query["analyst"], *query["sites"])
        if not takes_part or query["state"] not in ("waiting", "running", "done"):
            return False
        journal = self._journal()
        is_done = query["state"] == "done"
        if is_stopped_work(journal, Name.of(Kind.QUERY, query["id"]), is_done=is_done):
            return True
        # A study's stop ends its open queries.
        return not is_done and withdrawal_stop(journal, Name.of(Kind.STUDY, query["study"])) is not None

    def _read_tasks(self, state: StateReader, task: str = "") -> list[LedgerTask]:
        listed = read_tasks(state, task)
        journal = self._journal()
        for entry in listed:
            entry["stopped_here"] = self._is_stopped_task(state, journal, entry)
        return listed

    def _is_stopped_task(self, state: StateReader, journal: Journal, entry: LedgerTask) -> bool:
        if entry["owner"] == self._org and entry["state"] in ("active", "done"):
            return is_stopped_work(journal, Name.of(Kind.TASK, entry["id"]), is_done=entry["state"] == "done")
        if entry["state"] != "active":
            return False
        # Another member's task has no permit of its own. It reads this member's data under grants.
        task = tasks.task(view(state, tasks.NAME), id_in(entry["id"]))
        assert task is not None, "the entry was read from this state"
        own_sources = [source for source in task.terms.sources if data_owner(source.data) == self._org]
        grants = [Name.of(Kind.GRANT, source.basis) for source in own_sources if source.basis is not None]
        now_ms = self._gate.clock.now().wall_ms
        return any(gate.why_ended(journal, grant, now_ms) is Refusal.STOPPED for grant in grants)

    def _read_contracts(self, state: StateReader) -> dict[str, Any]:
        return read_contracts(state, self._stopped_contracts(state))

    def _read_contract(self, state: StateReader, contract: str, version: int | None = None) -> dict[str, Any]:
        return read_contract(state, contract, version, self._stopped_contracts(state))

    def _stopped_contracts(self, state: StateReader) -> set[str]:
        """An upgrade that only refuses ends the contract's permits too, but it goes on deciding until it is closed."""
        pending = self._state()
        stopped = stopped_contracts(self._journal())
        return {name for name in stopped if not (only_refuses(state, name) and is_open(pending, name))}

    def _read_access(
        self, state: StateReader, request: str = "", org: str = "", data: str = ""
    ) -> list[data_shapes.Request]:
        if request:
            request = self._resolve(state, "request", request, Message.command("data requests"))
        requests = read_access(self._state(), request, org, data)
        journal = self._journal()
        for entry in requests:
            if entry["state"] != "waiting" and (terms := own_description(journal, id_in(entry["id"]))):
                entry["terms"] = terms_document(terms)
                entry["agreement"] = entry["terms"]["agreement"]
            if entry["stands"] and (refusal := self._why_not(journal, id_in(entry["id"]))):
                entry["stands"] = False
                entry["why_not"] = Message.of("The ledger shows this grant, but {reason}", reason=word(refusal.value))
                entry["status"] = _grant_status(journal, refusal, entry["id"], entry["requester"])
                if refusal is Refusal.STOPPED:
                    entry["state"] = "revoked"
                elif entry["status"] == "unconfirmed":
                    entry["unconfirmed"] = True
        return requests

    def _read_grants(self, state: StateReader, org: str) -> list[data_shapes.DataGrant]:
        grants = read_grants(self._state(), org)
        journal = self._journal()
        for grant in grants:
            if terms := own_description(journal, id_in(grant["id"])):
                grant["terms"] = terms_document(terms)
            if grant["state"] == "granted" and (refusal := self._why_not(journal, id_in(grant["id"]))):
                grant["state"] = _grant_status(journal, refusal, grant["id"], grant["recipient"])
        return grants

    def _read_sharing(self, state: StateReader, data: str = "", owner: str = "") -> list[data_shapes.DataSet]:
        data_sets = read_sharing(self._state(), data, owner)
        journal = self._journal()
        for data_set in data_sets:
            for key, value in view(self._pending, sharing.NAME).scan(f"grant/{data_set['data']}/"):
                org = key.rpartition("/")[2]
                if org not in data_set["authorized"]:
                    continue
                if is_excluded(state, org) or self._why_not(journal, decode(sharing.Grant, value).transaction):
                    data_set["authorized"].remove(org)
        return data_sets

    def _read_agreements(self, state: StateReader, agreement: str = "") -> list[data_shapes.Agreement]:
        if agreement:
            agreement = self._resolve(state, "agreement", agreement, Message.command("agreement list"))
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

    def _resolve(self, state: StateReader, kind: str, begin: str, list_command: str) -> str:
        return only_id(self._seen.ids(state, kind, begin), kind, begin, list_command).hex()

    def _why_not(self, journal: Journal, grant: Digest) -> Refusal | None:
        """Why this member doesn't honour a grant of its own data."""
        basis = access.basis(self._pending, grant)
        if basis is None:
            return Refusal.NO_PERMIT
        if data_owner(basis.data) != self._org:
            return None
        # A grant stands whatever becomes of the versions, because it may cover later ones too.
        use = self._gate.use(Name.of(Kind.GRANT, grant), encode(basis), Output.FILE, [basis.recipient], USABLE)
        return gate.why_not(journal, self._gate.policy, use, self._gate.clock.now().wall_ms)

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


def _grant_status(journal: Journal, refusal: Refusal, grant: str, recipient: str) -> str:
    """The status of a grant that the ledger shows as valid, but the gate refuses."""
    if refusal is Refusal.STOPPED:
        stop = journal.stop(Name.of(Kind.GRANT, grant))
        return revoked_or_refused("" if stop is None else stop.reason)
    if refusal is Refusal.EXPIRED:
        return "lapsed"
    if refusal is Refusal.OTHER_KEY and journal.stop(Name.of(Kind.MEMBER, recipient)) is not None:
        return "blocked"
    return "unconfirmed"


def _summary(claim: Permit) -> dict[str, str]:
    name = claim.name
    what = label_of(name)
    if name.kind is Kind.MEMBER and is_org_id(name.subject):
        what = f"new keys of {name.subject}"
    return {"id": name.id, "kind": name.kind.name.lower(), "what": what}
