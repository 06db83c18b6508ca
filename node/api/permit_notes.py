"""Explains why a permit allows less than its terms say, and what a confirmation sets off. It decides nothing."""

from collections.abc import Iterator, Sequence
from typing import Final

from node.app.folder.permits.access_rules import is_admitted
from node.app.folder.permits.approvals import options_of
from node.app.folder.permits.overview import Item
from node.app.folder.selections import fingerprint_of
from node.app.folder.settings import Folder
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Name, Permit
from node.ledger.contracts import access

NAMED_MAX: Final = 10


def held_back(journal: Journal, item: Item) -> Iterator[tuple[OrgId, str]]:
    """The recipients that a bar or a withheld key excludes, each with the reason."""
    permit = item.permit
    if item.state != "active":
        return
    for data in permit.data:
        for org in permit.orgs:
            if permit.name.kind is Kind.RULE and journal.stop(Name.of(Kind.AUTOMATIC, data, org)):
                yield (
                    org,
                    Message.note(
                        "recipient-barred", "{org} is barred from automatic grants of {data}.", org=org, data=data
                    ),
                )
            if permit.name.kind is Kind.GRANT and _is_key_withheld(journal, permit):
                yield (
                    org,
                    Message.note(
                        "key-withheld",
                        "The key is withheld, because {data} has a privacy budget. To release it, run: lepton "
                        "privacy release-key {data} --to {org}",
                        data=data,
                        org=org,
                    ),
                )


def notes_of(journal: Journal, item: Item) -> Iterator[str]:
    """What the journal knows about a permit besides its terms."""
    permit = item.permit
    yield from (reason for _, reason in held_back(journal, item))
    if permit.name.kind is Kind.GRANT and item.state == "unconfirmed" and _is_new_request(journal, permit):
        yield from _why_not_automatic(journal, decode(access.Basis, permit.terms))
    if permit.name.kind is Kind.AUTOMATIC and item.state == "active" and not _rules(journal, permit.data[0]):
        yield Message.note(
            "no-rule-in-force", "It has no effect now, because no rule is in force for {data}.", data=permit.data[0]
        )


def pause_notes(folder: Folder, item: Item) -> Iterator[str]:
    """Whether an opt-out has paused a study. Blocks."""
    permit = item.permit
    if permit.name.kind is not Kind.STUDY or item.state != "active" or not permit.options:
        return
    # Imported lazily: loads the vault.
    from node.edge.vault.exclusions import retired_by

    fingerprint = fingerprint_of(options_of(permit).selection)
    if fingerprint is not None and retired_by(folder.vault, fingerprint) is not None:
        yield Message.note(
            "study-paused",
            "The study is paused, because persons were excluded from its data. To resume it, run: "
            "{lepton study approve} {id}",
            id=permit.name.id[:12],
        )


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


def _why_not_automatic(journal: Journal, basis: access.Basis) -> Iterator[str]:
    name = Name.of(Kind.AUTOMATIC, basis.data, basis.recipient)
    rules = _rules(journal, basis.data)
    if journal.stop(name) is not None:
        reason = Message.note("barred-from-rules", "is barred from automatic grants of {data}", data=basis.data)
    elif rules and not any(is_admitted(journal, rule, basis) for rule in rules):
        reason = Message.note("newer-than-rule", "is newer than your rule for {data}", data=basis.data)
    else:
        return
    yield Message.note(
        "grant-not-automatic",
        "{org} {reason}, so a rule's grant on the ledger is not your consent. To let your rules decide its "
        "requests, run: {lepton permit confirm} {id}",
        org=basis.recipient,
        reason=reason,
        id=name.id[:12],
    )


def _is_new_request(journal: Journal, grant: Permit) -> bool:
    """Rules decide neither authorizations nor grants that the journal has had."""
    return not journal.history(grant.name) and decode(access.Basis, grant.terms).operation is not None


def _is_key_withheld(journal: Journal, grant: Permit) -> bool:
    if not grant.terms or journal.budget(grant.data[0]) is None:
        return False
    key = journal.permit(Name.of(Kind.KEY, grant.data[0], grant.orgs[0]))
    return key is None and access.releases_rows(decode(access.Basis, grant.terms))


def _rules(journal: Journal, data: str) -> list[Permit]:
    return [rule for rule in journal.permits(Kind.RULE) if data in rule.data]
