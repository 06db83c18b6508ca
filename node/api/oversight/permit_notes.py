"""Explains why a permit allows less than its terms say, what a stop leaves, and what a confirmation sets off."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Final

from node.app.consent.entries.access_rules import admits, may_allow
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.lifecycle.gate import policy_of
from node.app.consent.lifecycle.overview import Item, label_of
from node.app.consent.lifecycle.reach import Reach, involved
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder, read_settings
from node.app.text.words import word
from node.base.codec import decode
from node.base.messages import Message, fitted
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Name, Permit, Refusal
from node.core.permits.status import USABLE
from node.ledger.contracts import access

NAMED_MAX: Final = 10


def reach_of(folder: Path) -> Reach:
    """By a member's journal and settings alone, so it takes all keys for confirmed. Blocks, and raises `OSError`.

    It also takes all data for usable: a warning must name the grants that the next version would revive.
    """
    return Reach(journal_of(Folder(folder)).read(), policy_of(read_settings(folder)), lambda _: USABLE)


def held_back(reach: Reach, item: Item) -> Iterator[tuple[OrgId | None, str]]:
    """The recipients that get nothing under a permit in force, each with the reason.

    The recipient is None if it can still get another of a rule's data sets.
    """
    permit = item.permit
    if item.state != "active":
        return
    for org, refusal in reach.refusals(permit).items():
        yield org, _explanation(reach, permit, org, refusal)
    if permit.name.kind is not Kind.RULE:
        return
    for data, org in product(permit.data, permit.orgs):
        if not admits(reach.journal, permit, data, org):
            bar = Message.note(
                "recipient-barred", "{org} is barred from automatic grants of {data}.", org=org, data=data
            )
            has_others = any(admits(reach.journal, permit, other, org) for other in permit.data)
            yield None if has_others else org, bar
        elif not may_allow(permit.terms, org):
            reason = Message.note(
                "rule-refuses",
                "Its conditions grant nothing to {org}. They refuse its requests, or leave them to a person.",
                org=org,
            )
            yield org, reason


def remaining_access(
    reach: Reach, data_sets: Iterable[str], covers: Callable[[Permit], bool] = lambda _: True
) -> Iterator[str]:
    """Who can still get the rows of these data sets, or use them under a grant, and how to end that.

    `covers` selects the grants that matter, such as those which cover a new version.
    """
    for data in data_sets:
        for grant in reach.journal.permits(Kind.GRANT):
            if data not in grant.data or not covers(grant):
                continue
            refusals = reach.refusals(grant)
            if not refusals:
                yield _remaining_grant(grant, _remaining_terms(reach.journal, grant))
            elif Refusal.KEY_WITHHELD in refusals.values():
                yield _withheld_grant(grant)
        for rule in _rules(reach.journal, data):
            if orgs := sorted(reach.row_requesters(rule, data)):
                yield Message.note(
                    "rule-remains",
                    "A rule can still grant the rows of {data} to {orgs}, if its conditions allow that. To end it, "
                    "run: {lepton permit stop} {id}",
                    data=data,
                    orgs=", ".join(orgs),
                    id=rule.name.id[:12],
                )


def work_users(reach: Reach) -> dict[Name, list[OrgId]]:
    """The jobs and studies that can get inputs now, each with the members that can use it."""
    return reach.users(Kind.JOB, Kind.STUDY)


def unprivate_work(journal: Journal, data: str, users: dict[Name, list[OrgId]]) -> list[str]:
    """Those of `work_users` that a budget on the data set would block."""
    permits = [permit for permit in journal.permits(Kind.JOB, Kind.STUDY) if permit.name in users]
    blocked = [permit for permit in permits if data in permit.data and permit.limit is None]
    return [Message(label_of(permit.name), f" ({permit.title})") for permit in blocked]


def changed_work(before: dict[Name, list[OrgId]], reach: Reach) -> Iterator[str]:
    """The jobs and studies in force that were blocked or unblocked since `work_users` returned `before`."""
    after = work_users(reach)
    for permit in reach.journal.permits(Kind.JOB, Kind.STUDY):
        earlier = set(before.get(permit.name, ()))
        current = set(after.get(permit.name, ()))
        work = label_of(permit.name)
        if lost := ", ".join(sorted(earlier - current)):
            own = Message.note("own-use-blocked", ", and for this member") if reach.blocks_own_use(permit) else ""
            yield Message.note("work-blocked", "This blocks {work} for {orgs}{own}.", work=work, orgs=lost, own=own)
        if gained := ", ".join(sorted(current - earlier)):
            yield Message.note("work-unblocked", "This lets {orgs} use {work} again.", work=work, orgs=gained)


def notes_of(journal: Journal, item: Item) -> Iterator[str]:
    """What the journal knows about a permit besides its terms and its blocked recipients."""
    permit = item.permit
    if permit.name.kind is Kind.RULE and item.state == "active":
        yield Message.note(
            "rule-has-conditions",
            "Its recipients may ask, but get only what its conditions allow. To read those, run: "
            "{lepton permit show} {id}",
            id=permit.name.id[:12],
        )
    if permit.name.kind is Kind.AUTOMATIC and item.state == "unconfirmed":
        yield Message.note(
            "grant-not-automatic",
            "{org} has asked for {data}, but your rules don't decide for it, so the request was declined. If you "
            "confirm this, it can ask again.",
            org=permit.orgs[0],
            data=permit.data[0],
        )
    if permit.name.kind is Kind.AUTOMATIC and item.state == "active" and not _rules(journal, permit.data[0]):
        yield Message.note(
            "no-rule-in-force", "It has no effect now, because no rule is in force for {data}.", data=permit.data[0]
        )


def data_notes(reach: Reach, item: Item) -> Iterator[str]:
    """Why the data of a permit in force cannot be used. That also holds for a permit without recipients."""
    if item.state == "active" and not reach.status_of(item.permit.name).is_usable:
        yield _data_note(reach, item.permit)


def is_paused_study(reach: Reach, permit: Permit) -> bool:
    """Whether a permit in force is that of a study which an opt-out has paused."""
    return permit.name.kind is Kind.STUDY and reach.status_of(permit.name).is_retired


def _data_note(reach: Reach, permit: Permit) -> str:
    status = reach.status_of(permit.name)
    if is_paused_study(reach, permit):
        return Message.note(
            "study-paused",
            "The study is paused, because persons were excluded from its data. To resume it, run: "
            "{lepton study approve} {id}",
            id=permit.name.id[:12],
        )
    reason = fitted(status.reason, status.reason.removesuffix("."))
    return Message.note("permit-blocked", "It is blocked, because {reason}.", reason=reason)


def consequences(journal: Journal, permit: Permit, claims: Sequence[Permit]) -> Iterator[str]:
    """What may leave as soon as the permit is confirmed."""
    if permit.name.kind is Kind.MEMBER:
        yield Message.note(
            "member-permits-apply",
            "All permits that name {org} apply at once, and its interrupted fetches can continue.",
            org=permit.name.subject,
        )
    if permit.name.kind is not Kind.AUTOMATIC:
        return
    same_use = [claim for claim in claims if (claim.data, claim.orgs) == (permit.data, permit.orgs)]
    waiting = [claim for claim in same_use if claim.name.kind is Kind.GRANT and _is_new_request(journal, claim)]
    if waiting:
        named = ", ".join(claim.name.id[:12] for claim in waiting[:NAMED_MAX])
        more = ""
        if len(waiting) > NAMED_MAX:
            more = Message.note("and-more", " and {count:,} more", count=len(waiting) - NAMED_MAX)
        yield Message.note(
            "requests-may-be-granted",
            "Your rules may grant these waiting requests at once, so that rows can leave: {requests}{more}.",
            requests=named,
            more=more,
        )


def _is_new_request(journal: Journal, grant: Permit) -> bool:
    """Rules decide neither authorizations nor grants that the journal has had."""
    return not journal.history(grant.name) and decode(access.Basis, grant.terms).operation is not None


def _explanation(reach: Reach, permit: Permit, org: OrgId, refusal: Refusal) -> str:
    data = ", ".join(permit.data)
    match refusal:
        case Refusal.KEY_WITHHELD:
            return Message.note(
                "key-withheld",
                "The key is withheld, because {data} has a privacy budget. To release it, run: "
                "{lepton privacy release-key} {data} --to {org}",
                data=data,
                org=org,
            )
        case Refusal.OTHER_KEY:
            return Message.note(
                "recipient-cut-off",
                "Every use that involves {orgs} is blocked, because of a stop or unconfirmed keys.",
                orgs=", ".join(other for other in involved(permit, org) if reach.recipient(other).key is None),
            )
        case (
            Refusal.DATA_DELETED
            | Refusal.DATA_RETIRED
            | Refusal.DATA_PAUSED
            | Refusal.DATA_FORBIDDEN
            | Refusal.DATA_ENDED
        ):
            return _data_note(reach, permit)
        case Refusal.OVER_BUDGET:
            return Message.note(
                "budget-exhausted",
                "It is blocked, because the privacy budget of {data} is stopped or used up.",
                data=data,
            )
        case _:
            return Message.note("permit-blocked", "It is blocked, because {reason}.", reason=word(refusal.value))


def _remaining_terms(journal: Journal, grant: Permit) -> access.GrantTerms:
    """Without a rule that could allow more, a rule's grant has only the versions that were already allowed."""
    terms = permitted_terms(journal, grant)
    if not terms.ruled or any(may_allow(rule.terms, grant.orgs[0]) for rule in _rules(journal, grant.data[0])):
        return terms
    return replace(terms, versions=tuple(filter(terms.covers, terms.ruled)) or terms.versions)


def _remaining_grant(grant: Permit, terms: access.GrantTerms) -> str:
    if terms.releases_rows and terms.versions is not None:
        return Message.finding(
            "versions-remain",
            "{org} keeps its grant to fetch these versions of {data}: {versions}. To end that, run: "
            "{lepton permit stop} {id}",
            org=grant.orgs[0],
            data=grant.data[0],
            versions=", ".join(map(str, terms.versions)),
            id=grant.name.id[:12],
        )
    if terms.releases_rows and terms.ruled is not None:
        return Message.finding(
            "ruled-versions-remain",
            "{org} keeps its grant to fetch each version of {data} that your rule allows, also a new one. To end that, "
            "run: {lepton permit stop} {id}",
            org=grant.orgs[0],
            data=grant.data[0],
            id=grant.name.id[:12],
        )
    if terms.releases_rows:
        return Message.finding(
            "rows-remain",
            "{org} keeps its grant to fetch {data}, also in later versions with no further column. To end that, run: "
            "{lepton permit stop} {id}",
            org=grant.orgs[0],
            data=grant.data[0],
            id=grant.name.id[:12],
        )
    return Message.note(
        "grant-remains",
        "{org} still has a grant for {data}, without the rows. To end it, run: {lepton permit stop} {id}",
        org=grant.orgs[0],
        data=grant.data[0],
        id=grant.name.id[:12],
    )


def _withheld_grant(grant: Permit) -> str:
    return Message.note(
        "withheld-grant-remains",
        "{org} still has a grant for the rows of {data}, which only the privacy budget holds back. To end it, run: "
        "{lepton permit stop} {id}",
        org=grant.orgs[0],
        data=grant.data[0],
        id=grant.name.id[:12],
    )


def _rules(journal: Journal, data: str) -> list[Permit]:
    return [rule for rule in journal.permits(Kind.RULE) if data in rule.data]
