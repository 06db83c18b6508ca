"""Tells the owner of a new version which grants and rules cover it, and which don't. Functions block."""

from collections.abc import Sequence

from node.api.datasets.new_version import NewVersion
from node.api.oversight.permit_notes import reach_of, remaining_access
from node.api.oversight.stopping import shown_to
from node.api.session import Session
from node.app.consent.entries.access_rules import allows_version, rule_in_force
from node.app.consent.entries.grant_terms import permitted_terms, stated_terms
from node.app.consent.entries.scopes import scopes_of
from node.app.consent.entries.shown import Shown
from node.base.codec import decode
from node.base.messages import Message
from node.core.permits import Kind, Permit, gate
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules import DataFacts


def covering_grants(session: Session, new: NewVersion, kind: str, contents: Sequence[str] = ()) -> list[str]:
    """Who could get or use the new version, and whose permit it exceeds, as far as its `contents` are known."""
    data = session.full_name(new.name)
    reach = reach_of(session.folder)
    with shown_to(session) as shown:
        newest = sharing.data_set(view(shown.state, sharing.NAME), data)
        number = 1 if newest is None else newest.number + 1
        facts = DataFacts(new.name, shown.org, kind, new.label, new.purpose, new.schema or "", number)
        rule = rule_in_force(shown, data)
        rule_excess = None if rule is None else _excess(shown, rule, data, contents, new.purpose, "")
        notes = [] if rule is None or rule_excess is None else [_uncovered_note(rule, rule_excess)]
        covering = set()
        for grant in shown.journal.permits(Kind.GRANT):
            if data not in grant.data or gate.why_ended(shown.journal, grant.name, reach.now_ms):
                continue
            terms = permitted_terms(shown.journal, grant)
            use = decode(access.Basis, grant.terms).purpose
            if terms.needs_ruling(number):
                is_within = rule is not None and _excess(shown, rule, data, contents, new.purpose, use) is None
                if is_within and allows_version(shown, grant, facts, reach.now_ms):
                    covering.add(grant.name)
            elif not terms.covers(number):
                continue
            elif (excess := _excess(shown, grant, data, contents, new.purpose, use)) is None:
                covering.add(grant.name)
            else:
                notes.append(_uncovered_note(grant, excess))
        return [*remaining_access(reach, [data], lambda grant: grant.name in covering), *notes]


def _excess(shown: Shown, permit: Permit, data: str, contents: Sequence[str], purpose: str, use: str) -> str | None:
    """What the version has that the permit's approver did not see; None if nothing. `use` is a grant's purpose."""
    scopes = [scope for scope in scopes_of(shown.journal, permit.name, data) if scope.last is None]
    if not scopes or any(not scope.further(contents) and scope.allows([purpose], use) for scope in scopes):
        return None
    if further := scopes[-1].further(contents):
        return Message.note("further-columns", "further columns: {columns}", columns=", ".join(further))
    return Message.note("further-purpose", "another purpose")


def _uncovered_note(permit: Permit, excess: str) -> str:
    if permit.name.kind is Kind.RULE:
        holder = f"contract {permit.family}"
        remedy = Message.of("{lepton contract upgrade} FILE")
    elif (agreed := stated_terms(permit)).columns is not None:
        holder = permit.orgs[0]
        remedy = Message.of("{lepton agreement sign} {id} --grant", id=(agreed.agreement or b"").hex()[:8])
    else:
        holder = permit.orgs[0]
        remedy = Message.of("{lepton permit confirm} {id}", id=permit.name.id[:12])
    return Message.finding(
        "version-not-covered",
        "The permit of {holder} does not cover this version, which has {excess}. To extend it, run: {remedy}",
        holder=holder,
        excess=excess,
        remedy=remedy,
    )
