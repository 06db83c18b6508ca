"""Approves the linkages whose repeats this member's people have approved in advance. See docs/linkage.md.

Only the journal and the vault can allow that. The ledger's proposal is a claim, which must have exactly the approved
terms. It names neither the source nor its columns, which come from the permit.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import structlog

from node.app.consent.datasets.outdated import Derivations
from node.app.consent.entries.linkage_repeats import (
    BY_REPEATING,
    repeat_name,
    repeats_of,
    under_repeats,
    why_not_repeated,
)
from node.app.consent.entries.linkages import Choices, name_of, permit_of
from node.app.consent.kinds.linkage import awaiting
from node.app.consent.lifecycle.overview import MALFORMED
from node.app.daemon.linkages.approval import LinkageApprovals
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.vaults import latest_record
from node.app.text.purposes import is_same_purpose
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.ports import Writes
from node.base.types import Digest, Height
from node.core.permits import Journal, Kind, Permit, gate
from node.edge.rpc import OperatorRefusal
from node.engine.capability import Capability
from node.engine.containment import contain_errors
from node.ledger.contracts import agreements, linkages, sharing
from node.ledger.contracts.contract import touches, view
from node.ledger.contracts.linkages import Terms
from node.ledger.system import later_ms

POLL_S: Final = 2.0
WAIT_S: Final = 60.0
"""For the approval's block. A transaction that was lost is then sent again."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Deferral:
    reason: str
    """For this member's approvers. It may quote the data."""
    inputs: object = None
    """If the data was at fault, what must change before it is read again."""


class RepeatAgent(Capability):
    """Reconciles the ledger's waiting linkages with this member's permits for repeats."""

    is_joint_work = True

    def __init__(self, approvals: Callable[[], LinkageApprovals]) -> None:
        """`approvals` is called once the daemon is assembled."""
        self._approvals = approvals
        self._wake = asyncio.Event()
        self._deferrals: dict[Digest, _Deferral] = {}

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if touches(writes, agreements.NAME, linkages.NAME, sharing.NAME):
            self._wake.set()

    async def run(self) -> None:
        """Polls, because the journal changes without a block."""
        approvals = self._approvals()
        while True:
            self._wake.clear()
            proposals = _proposals(approvals)
            self._deferrals = {id_: deferral for id_, deferral in self._deferrals.items() if id_ in proposals}
            for id_, terms in proposals.items():
                with contain_errors(partial(_log_bug, id_)):
                    await self._answer(_Repeat(approvals, id_, terms))
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._wake.wait()

    def why_deferred(self, id_: Digest) -> str:
        """Why a linkage needs a person although its repeats were approved; empty otherwise."""
        deferral = self._deferrals.get(id_)
        return (
            ""
            if deferral is None
            else Message.of("your daemon did not approve this repeat, because {reason}", reason=deferral.reason)
        )

    async def _answer(self, repeat: _Repeat) -> None:
        if not repeat.is_decided():
            if why := repeat.why_not():
                self._deferrals[repeat.id] = _Deferral(why)
                return
            inputs = repeat.inputs()
            if repeat.id in self._deferrals and self._deferrals[repeat.id].inputs == inputs:
                return
            # This stands if the check has a bug, which must not repeat every few seconds.
            self._deferrals[repeat.id] = _Deferral("checking it failed unexpectedly; see the daemon's log", inputs)
            try:
                await repeat.permit()
            except (ExplainedError, OperatorRefusal, OSError) as error:
                self._deferrals[repeat.id] = _Deferral(str(error), inputs)
                return
        self._deferrals.pop(repeat.id, None)
        with suppress(OperatorRefusal):
            await repeat.submit()


@dataclass(frozen=True, slots=True)
class _Repeat:
    """A linkage that waits only for this member."""

    approvals: LinkageApprovals
    id: Digest
    terms: Terms

    def is_decided(self) -> bool:
        """Whether the journal has a permit or a stop for it."""
        return bool(self._journal().history(name_of(self.id)))

    def why_not(self) -> str | None:
        """What can be said without reading rows."""
        return self.approvals.agent.why_paused() or self._why_not_permitted(self._journal())

    def inputs(self) -> object:
        """What the result of `permit` depends on. A rebuild or a resumption shows in the journal or the status."""
        journal = self._journal()
        data = self._approval(journal).data[0]
        approvals = self.approvals
        latest = latest_record(approvals.data.folder, approvals.org, data)
        status = None if latest is None else approvals.data.why_not(data, latest.root)
        return journal.length, latest, status, sharing.data_set(view(approvals.state, sharing.NAME), data)

    async def permit(self) -> None:
        """Check the source's latest version, and write the linkage's permit. Raises `OperatorRefusal`."""
        approvals = self.approvals
        approval = self._approval(self._journal())
        repeats = repeats_of(approval)
        approvals.decisions.seen.require(name_of(self.id), encode(self.terms))
        approved = repeats.choices
        source = await approvals.source(approved.source.data, approved.source.columns, approved.source.read_as)
        purpose = await asyncio.to_thread(approvals.data.purpose_of, source)
        if not is_same_purpose(purpose, repeats.purpose):
            raise OperatorRefusal(
                Message.of(
                    "version {number} of {data} has another purpose: {purpose}",
                    number=source.number,
                    data=source.data,
                    purpose=purpose,
                )
            )
        derivations = Derivations(approvals.data.folder, approvals.org, self._journal().lineage)
        if await asyncio.to_thread(derivations.is_behind, source.data, source.root):
            raise OperatorRefusal(Message.of("{data} is out of date", data=source.data))
        record = partial(AuditTrail(approvals.data.folder).require, actor=None, linkage=self.id, data=source.data)
        await asyncio.to_thread(record, "data-reviewed")
        async with approvals.data.loaded(self.terms, source, approved.columns) as (_, summary):
            choices = replace(approved, source=source, ids=summary.ids)
        if choices.name:
            await asyncio.to_thread(approvals.data.check, self.id, self.terms, choices)
        fields = {"version": source.number, "org": self.terms.proposer, "permit": approval.name.id}
        await asyncio.to_thread(record, BY_REPEATING, allowed_by=approval.person or None, **fields)
        approvals.decisions.journal.update(partial(self._permits, approval, choices))
        approvals.agent.wake()
        log.info("linkage approved as a repeat", linkage=self.id.hex())

    async def submit(self) -> None:
        """Tell the ledger, if the daemon's own permit is in force. Raises `OperatorRefusal`."""
        journal = self._journal()
        permit = journal.permit(name_of(self.id))
        is_own = permit is not None and repeat_name(self.terms) in permit.requires
        if not is_own or gate.why_ended(journal, name_of(self.id), self._now_ms()) or self.approvals.agent.why_paused():
            return
        call = encode(linkages.Approve(self.id))
        await self.approvals.decisions.transactions.submit(linkages.NAME, "approve", call, WAIT_S)

    def _permits(self, approval: Permit, choices: Choices, journal: Journal) -> list[Permit]:
        """It checks again, because a stop, an opt-out or a person's decision may have come during the review."""
        if why := self._why_not_permitted(journal):
            raise OperatorRefusal(why)
        if journal.history(name_of(self.id)) or self._approval(journal) != approval:
            raise OperatorRefusal("a person decided on it during the review")
        return [under_repeats(permit_of(journal, self.approvals.org, self.id, self.terms, choices, 0), approval)]

    def _why_not_permitted(self, journal: Journal) -> str | None:
        return why_not_repeated(journal, self.approvals.state, self.approvals.org, self.terms, self._now_ms())

    def _approval(self, journal: Journal) -> Permit:
        permit = journal.last(repeat_name(self.terms))
        assert permit is not None, "only proposals with such a permit are answered"
        return permit

    def _journal(self) -> Journal:
        return self.approvals.decisions.journal.read()

    def _now_ms(self) -> int:
        return later_ms(self.approvals.state, self.approvals.data.gate.clock.now().wall_ms)


def _proposals(approvals: LinkageApprovals) -> dict[Digest, Terms]:
    """The linkages that wait only for this member, and have terms whose repeats it has ever approved. Oldest first."""
    journal = approvals.decisions.journal.read()
    if not journal.permits(Kind.REPEAT, stopped=True):
        return {}
    approvals.state.refresh()
    proposals = {}
    with suppress(*MALFORMED):
        for id_, record in reversed(awaiting(approvals.state, approvals.org)):
            if record.waiting_for == (approvals.org,) and journal.last(repeat_name(record.terms)) is not None:
                proposals[id_] = record.terms
    return proposals


def _log_bug(linkage: Digest, error: Exception) -> None:
    log.error("cannot check a repeated linkage", linkage=linkage.hex(), exc_info=error)
