"""Shows the operator the ledger's linkages, with this member's own part in them."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from node.app.consent.datasets.linkage_results import LinkageResults, NewDataSet, Result, ResultLost
from node.app.consent.entries.ids import only_id
from node.app.consent.entries.linkage_repeats import repeat_permit_of, repeats_of
from node.app.consent.entries.linkages import RESTORED, choices_of, ids_tested, name_of, shown_linkage
from node.app.consent.kinds.linkage import awaiting
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.seen_terms import SeenTerms
from node.app.consent.lifecycle.store import JournalFile
from node.app.daemon.linkages.agent import LinkageAgent
from node.app.daemon.linkages.repeats import RepeatAgent
from node.app.daemon.queries import Query
from node.app.text.words import word
from node.base.codec import encode
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Permit
from node.core.permits.journal import FINISHED
from node.core.permits.lineage import Lineage
from node.edge.rpc import LISTED_MAX, OperatorRefusal, topics
from node.edge.rpc import linkage_shapes as shapes
from node.engine.capability import Capability
from node.ledger.apply import members_at_head
from node.ledger.contracts import linkages
from node.ledger.contracts.contract import view
from node.ledger.contracts.linkages import Linkage, State


@dataclass(frozen=True, slots=True)
class _Situation:
    state: shapes.LinkageState
    reason: str = ""
    progress: float | None = None


@dataclass(frozen=True, eq=False)
class LinkageReport(Capability):
    """Every role may read the list and the status, so they have no size, result or error that depends on rows."""

    org: OrgId
    pending: PendingState
    journal: JournalFile
    seen: SeenTerms
    agent: LinkageAgent
    results: LinkageResults
    repeats: RepeatAgent

    def status(self) -> Mapping[str, Any]:
        waiting = []
        # A forged record must not hide the rest of the status.
        with suppress(*MALFORMED):
            waiting = awaiting(self.pending, self.org)
        return {"linkages_waiting": [_summary(id_, record, _Situation("proposed")) for id_, record in waiting]}

    def topics(self) -> Mapping[str, Query]:
        """The list, and one linkage with its permit and result."""
        return {**topics.LINKAGES.bind(self._read_linkages), **topics.LINKAGE.bind(self._read_linkage)}

    def _read_linkages(self, state: StateReader) -> list[shapes.LinkageSummary]:
        self.pending.refresh()
        summaries = []
        for id_, record in linkages.newest(view(self.pending, linkages.NAME), LISTED_MAX):
            situation = self._situation(id_, record)
            if situation.state in ("blocked", "exhausted", "failed"):
                remedy = Message.of("to see why, run: {lepton linkage show} {id}", id=id_.hex()[:8])
                situation = _Situation(situation.state, remedy)
            summaries.append(_summary(id_, record, situation))
        return summaries

    def _read_linkage(self, state: StateReader, linkage: str) -> shapes.Linkage:
        self.pending.refresh()
        id_ = only_id(self.seen.ids(state, "linkage", linkage), "linkage", linkage, Message.command("linkage list"))
        record = shown_linkage(self.pending, id_)
        if record is None:
            raise OperatorRefusal(
                Message.of("the ledger no longer shows linkage {id}; see: {lepton permit list} --all", id=id_.hex()[:8])
            )
        journal = self.journal.read()
        permit = journal.last(name_of(id_))
        summary = _summary(id_, record, self._situation(id_, record))
        if permit is None:
            summary["reason"] = summary["reason"] or self.repeats.why_deferred(id_)
            return {**summary, "permit": None, "result": None}
        result = self._result(id_) if summary["state"] == "done" else None
        return {**summary, "permit": _permit(journal, permit), "result": result}

    def _situation(self, id_: Digest, record: Linkage) -> _Situation:
        journal = self.journal.read()
        permit = journal.last(name_of(id_))
        if permit is not None and permit.terms != encode(record.terms):
            return _Situation(
                "blocked", Message.of("the ledger shows other terms than you approved, so it may be forged")
            )
        if permit is not None and permit.expires_ms == FINISHED:
            return _Situation("done")
        if not record.is_open:
            ending: shapes.LinkageState = "refused" if record.state is State.REFUSED else "stopped"
            return _Situation(ending, _ended_by(ending, record.ended_by, record.why))
        stop = journal.stop(name_of(id_))
        if stop is not None and stop.reason != RESTORED:
            return _Situation("stopped", _ended_by("stopped", self.org, stop.reason))
        if self.org not in record.approved:
            return _Situation("approved" if record.state is State.APPROVED else "proposed")
        if permit is None or stop is not None:
            why = Message.of("this member has no permit for it") if stop is None else word(RESTORED)
            remedy = Message.of(
                "{why}. It may have finished, which the ledger doesn't record. Only if {peer} still waits for it, "
                "run: {lepton linkage approve} {id}",
                why=why,
                peer=record.terms.peer_of(self.org),
                id=id_.hex()[:8],
            )
            return _Situation("blocked", remedy)
        situation = self._permitted_situation(id_, record, permit)
        # A run finishes in another thread, and its permit then looks expired to the gate.
        latest = self.journal.read().last(permit.name) or permit
        return _Situation("done") if latest.expires_ms == FINISHED else situation

    def _permitted_situation(self, id_: Digest, record: Linkage, permit: Permit) -> _Situation:
        peer = record.terms.peer_of(self.org)
        if why := self.agent.why_blocked(permit):
            return _Situation("blocked", why)
        if peer not in members_at_head(self.pending).keys:
            return _Situation("blocked", Message.of("{org} is no longer a member; stop the linkage", org=peer))
        if record.state is State.PROPOSED:
            return _Situation("proposed")
        run = self.agent.run_of(id_)
        if run is None:
            return _Situation("waiting")
        return _Situation(run.state, run.reason, run.progress if run.state == "running" else None)

    def _result(self, id_: Digest) -> shapes.LinkageResult | None:
        try:
            result = self.results.result(id_)
        except (ResultLost, OSError) as error:
            raise OperatorRefusal(str(error)) from error
        if result is None:
            return None
        new = result.new or NewDataSet(None, None, 0)
        return {
            "ids": result.ids,
            "peer_ids": result.peer_ids,
            "shared": result.shared,
            "data_set": new.data,
            "version": new.number,
            "rows": None if result.new is None else new.rows,
            "is_outdated": _has_opt_outs(self.journal.read().lineage, id_, result),
        }


def _ended_by(ending: str, org: str | None, why: str) -> str:
    return Message.of("{ending} by {org}", ending=word(ending), org=org) + (why and f": {why}")


def _has_opt_outs(lineage: Lineage, id_: Digest, result: Result) -> bool:
    """Whether an opt-out has retired the version that was linked, or the one that the linkage stored."""
    if lineage.retired_by(result.source.root):
        return True
    if result.new is None or (data := result.new.data) is None:
        return False
    steps = (lineage.derivation(data, root) for exclusion in lineage.exclusions(data) for root in exclusion.retired)
    return any(step is not None and step.sources[0].linkage == id_ for step in steps)


def _summary(id_: Digest, record: Linkage, situation: _Situation) -> shapes.LinkageSummary:
    terms = record.terms
    return {
        "id": id_.hex(),
        "proposer": terms.proposer,
        "partner": terms.partner,
        "purpose": terms.purpose.name.lower(),
        "fields": [{"label": field.label, "kind": field.kind.name.lower()} for field in terms.fields],
        "description": terms.description,
        "proposed_ms": record.proposed_ms,
        "approved": list(record.approved),
        "waiting_for": list(record.waiting_for),
        "state": situation.state,
        "reason": situation.reason,
        "progress": situation.progress,
    }


def _permit(journal: Journal, permit: Permit) -> shapes.LinkagePermit:
    choices = choices_of(permit)
    source = choices.source
    repeats = repeat_permit_of(journal, permit)
    return {
        "data_set": source.data,
        "version": source.number,
        "id_columns": list(source.columns),
        "name": choices.name,
        "columns": list(choices.columns),
        "read_as": list(source.read_as),
        "ids": choices.ids,
        "ids_max": permit.quota or 0,
        "ids_tested": ids_tested(journal, permit),
        "repeat_under": "" if repeats is None else repeats_of(repeats).agreement.hex(),
    }
