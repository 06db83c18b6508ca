"""The operator's calls that review, propose and approve a linkage. Only they and `repeats` write its permit."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from node.analytics.linkage.messages import IdSummary
from node.app.consent.datasets.linked_data import last_linkage
from node.app.consent.entries.linkage_repeats import Repeats, exclusion_count, why_not_covered, with_repeats
from node.app.consent.entries.linkages import (
    Choices,
    IdSource,
    choice_rows,
    ids_tested,
    name_of,
    permit_of,
    shown_linkage,
    title_of,
)
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.in_progress import approving, later_stops, require_not_stopped
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.seen_terms import CHANGED
from node.app.consent.lifecycle.sign_off import AwaitsSecond
from node.app.daemon.data_choice import DataChooser, split_version
from node.app.daemon.decisions.gate import APPROVAL_WAIT_S, DecisionGate
from node.app.daemon.linkages.agent import LinkageAgent
from node.app.daemon.linkages.data import LinkageData
from node.app.daemon.linkages.options import Options, parse_options, parse_terms
from node.app.daemon.vote_first import require_vote
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import Decision
from node.app.text.timestamps import until_text
from node.app.text.words import word
from node.base.codec import encode
from node.base.crypto import digest
from node.base.errors import ExplainedError
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Entry, Journal, Kind, Name, Permit
from node.core.permits.journal import FINISHED
from node.edge.rpc import OperatorRefusal, Outcome
from node.edge.rpc.linkage_shapes import LinkageReview
from node.ledger.apply import members_at_head
from node.ledger.contracts import agreements, linkages
from node.ledger.contracts.contract import view
from node.ledger.contracts.linkages import Linkage, Terms
from node.ledger.system import head

_NOT_PROPOSED: Final = Digest(bytes(32))
"""Stands for the id of terms that are not on the ledger yet."""


@dataclass(frozen=True, slots=True)
class _Checked:
    terms: Terms
    options: Options
    choices: Choices
    summary: IdSummary
    repeats: Repeats | None
    notes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LinkageApprovals:
    """Implements `LinkageBackend`. Methods raise `OperatorRefusal`."""

    org: OrgId
    state: PendingState
    chooser: DataChooser
    data: LinkageData
    agent: LinkageAgent
    decisions: DecisionGate

    async def review(self, linkage: bytes, proposal: Mapping[str, Any], options: Mapping[str, Any]) -> LinkageReview:
        id_ = Digest(linkage) or _NOT_PROPOSED
        terms = self._open(id_).terms if linkage else self._proposed(proposal)
        checked = await self._check(id_, terms, options)
        source = checked.choices.source
        summary = checked.summary
        earlier = await asyncio.to_thread(last_linkage, self.data.folder, self.org, checked.choices.name)
        return {
            "data_set": source.data,
            "version": source.number,
            "rows": summary.rows,
            "ids": summary.ids,
            "missing": summary.missing,
            "repeated": summary.repeated,
            "notes": list(checked.notes),
            "shapes": summary.shapes,
            "adds_version": earlier is not None,
            "repeats_until_ms": None if checked.repeats is None else checked.repeats.until_ms,
        }

    async def propose(self, proposal: Mapping[str, Any], options: Mapping[str, Any]) -> Outcome:
        terms = self._proposed(proposal)
        with approving(self.decisions.journal):
            checked = await self._check(_NOT_PROPOSED, terms, options)
            with _refusals():
                require_accepted(checked.notes)
            proposed = await self.decisions.submit(linkages.NAME, "propose", encode(terms), APPROVAL_WAIT_S)
            if not proposed.final:
                note = Message.of(
                    "Once the ledger has the proposal, run: {lepton linkage approve} {id}", id=proposed.id[:8]
                )
                return replace(proposed, notes=(note,))
            if not proposed.accepted:
                return proposed
            outcome = await self._approve(Digest(proposed.transaction), checked)
        return replace(outcome, transaction=proposed.transaction)

    async def approve(self, linkage: bytes, options: Mapping[str, Any]) -> Outcome:
        id_ = Digest(linkage)
        require_vote(self.state)
        with approving(self.decisions.journal):
            checked = await self._check(id_, self._open(id_).terms, options)
            return await self._approve(id_, checked)

    def _proposed(self, proposal: Mapping[str, Any]) -> Terms:
        require_vote(self.state)
        terms = parse_terms(self.org, proposal)
        if terms.partner not in members_at_head(self.state).keys:
            raise OperatorRefusal(
                Message.of("{org} is not a member; to list them: {lepton network members}", org=terms.partner)
            )
        return terms

    def _open(self, id_: Digest) -> Linkage:
        self.state.refresh()
        record = shown_linkage(self.state, id_)
        if record is None:
            raise OperatorRefusal(
                Message.of("there is no linkage {id}; to list them: {lepton linkage list}", id=id_.hex()[:8])
            )
        if self.org not in record.terms.parties:
            raise OperatorRefusal(f"only {' and '.join(record.terms.parties)} decide on this linkage")
        if not record.is_open:
            raise OperatorRefusal(
                Message.of("the linkage was {state}; propose a new one", state=word(record.state.name.lower()))
            )
        self.decisions.seen.require(name_of(id_), encode(record.terms))
        return record

    async def _check(self, id_: Digest, terms: Terms, given: Mapping[str, Any]) -> _Checked:
        options = parse_options(self.org, terms, given)
        with _refusals():
            _require_unfinished(self.decisions.journal.read(), id_)
            source = await self.source(options.data_set, options.id_columns, options.read_as)
            is_approved = self.decisions.journal.read().permit(name_of(id_)) is not None
            outdated = self.chooser.outdated_notes(source.data, is_approved=is_approved)
            # This comes before the rows are read, so that an opt-out during the review pauses the repeats.
            repeats = await self._repeats(terms, options, source) if options.repeat_under else None
            subject = "" if id_ == _NOT_PROPOSED else id_.hex()
            begin_review = partial(self.decisions.sign_off.begin_review, "linkage", subject, source.data)
            await asyncio.to_thread(begin_review, id_columns=source.columns, read_as=_without_codes(source.read_as))
            async with self.data.loaded(terms, source, options.columns) as (_, summary):
                choices = Choices(source, summary.ids, options.name, options.columns)
            if choices.name:
                await asyncio.to_thread(self.data.check, id_, terms, choices)
        return _Checked(terms, options, choices, summary, repeats, (*summary.notes, *outdated))

    async def _repeats(self, terms: Terms, options: Options, source: IdSource) -> Repeats:
        """The agreement need not be in force yet, because it may grant the data set that this linkage will store."""
        id_ = Digest(bytes.fromhex(options.repeat_under))
        record = agreements.agreement(view(self.state, agreements.NAME), id_)
        if record is None or record.withdrawn is not None or record.terms.expires_ms <= head(self.state).time_ms:
            raise OperatorRefusal(
                Message.of("cannot approve repeats: agreement {id} is unknown, or has ended", id=id_.hex()[:8])
            )
        self.decisions.seen.require(Name.of(Kind.AGREEMENT, id_), encode(record.terms))
        choices = Choices(source, 0, options.name, options.columns)
        if why := why_not_covered(record.terms, terms, choices):
            raise OperatorRefusal(Message.of("cannot approve repeats: {reason}", reason=why))
        exclusions = exclusion_count(self.decisions.journal.read(), choices)
        purpose = await asyncio.to_thread(self.data.purpose_of, source)
        return Repeats(id_, record.terms.expires_ms, choices, purpose, exclusions)

    async def source(self, data_set: str, id_columns: tuple[str, ...], read_as: tuple[str, ...]) -> IdSource:
        """The latest version of one of this member's data sets, or that in `NAME@NUMBER`, if it may be linked."""
        data, number = split_version(data_set)
        if data_owner(data) != self.org:
            raise OperatorRefusal(
                Message.of(
                    "a linkage needs one of your own data sets, as {org}/NAME, but got {data}", org=self.org, data=data
                )
            )
        selection, _ = await self.chooser.data_set(data, b"", "", number)
        assert selection.root is not None, "only old records lack it"
        if why := self.agent.why_paused() or self.data.why_not(data, selection.root):
            raise OperatorRefusal(Message.of("cannot link {data}: {reason}", data=data, reason=why))
        return IdSource(data, selection.number, selection.root, id_columns, read_as)

    async def _approve(self, id_: Digest, checked: _Checked) -> Outcome:
        record = self._open(id_)
        if record.terms != checked.terms:
            raise OperatorRefusal(CHANGED)
        decision = _decision(id_, checked)
        notes = checked.notes
        try:
            self.decisions.sign_off.require(decision, notes)
        except AwaitsSecond as first:
            return first.outcome
        is_repeated = self.org in record.approved
        with _refusals():
            if is_repeated:
                trail = AuditTrail(self.data.folder)
                trail.require("permit-confirmed", linkage=id_, permit=id_, data=checked.choices.source.data)
            self.decisions.journal.update(partial(self._permits, id_, checked))
            self.decisions.sign_off.first_approvals.remove(decision)
        self.agent.wake()
        if is_repeated:
            return Outcome(b"", True, head(self.state).height, True, "", "", notes)
        outcome = await self.decisions.submit_approved(id_, linkages.NAME, "approve", encode(linkages.Approve(id_)))
        return replace(outcome, notes=notes)

    def _permits(self, id_: Digest, checked: _Checked, journal: Journal) -> list[Entry]:
        permit = permit_of(journal, self.org, id_, checked.terms, checked.choices, checked.options.ids_max)
        _require_unfinished(journal, id_)
        entries: list[Entry] = [permit]
        if checked.repeats is not None:
            entries = list(with_repeats(journal, permit, checked.repeats))
        permits = [entry for entry in entries if isinstance(entry, Permit)]
        for each in permits:
            require_not_stopped(journal, each, later_stops())
        if (tested := max(ids_tested(journal, each) for each in (permit, *permits))) > checked.options.ids_max:
            raise OperatorRefusal(
                Message.of(
                    "attempts to test {tested:,} ids have already begun, so {--ids-max} cannot be lower than that. To "
                    "end the linkage, run: {lepton linkage stop} {id}",
                    tested=tested,
                    id=id_.hex()[:8],
                )
            )
        return entries


def _without_codes(read_as: Sequence[str]) -> list[str]:
    """The hints for the audit trail. A code that is declared as missing may be somebody's id."""
    return ["=".join(hint.split("=")[:2]) for hint in read_as]


def _require_unfinished(journal: Journal, id_: Digest) -> None:
    permit = journal.last(name_of(id_))
    if permit is not None and permit.expires_ms == FINISHED:
        raise OperatorRefusal(Message.of("the linkage is done; to link the data again, propose a new one"))


def _decision(id_: Digest, checked: _Checked) -> Decision:
    choices, options = checked.choices, checked.options
    terms: tuple[tuple[str, str], ...]
    terms = (("data", choices.source.data), *choice_rows(choices), ("ids max", f"{options.ids_max:,}"))
    content = [encode(checked.terms), encode(choices)]
    if checked.repeats is not None:
        until = until_text(checked.repeats.until_ms)
        terms += (
            (
                "repeats",
                Message.of(
                    "without a person, under agreement {id}, until {until}", id=options.repeat_under[:16], until=until
                ),
            ),
        )
        content.append(encode(checked.repeats))
    return Decision(
        kind="linkage",
        subject=id_.hex(),
        title=titled("linkage", id_, title_of(checked.terms)),
        terms=terms,
        content=digest("lepton/linkage/approval", *content).hex(),
        arguments={"options": options.model_dump(mode="json")},
    )


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except (ExplainedError, OSError) as error:
        raise OperatorRefusal(str(error)) from error
