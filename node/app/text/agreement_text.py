"""Describes an agreement's recipients, versions, beneficiaries and document, alike in prompts, reviews and permits."""

from collections.abc import Mapping, Sequence

from node.base.messages import Message
from node.ledger.contracts.agreements import Terms

Rows = tuple[tuple[str, str], ...]


def limited_versions(terms: Terms) -> dict[str, list[int]]:
    """The version numbers of each data set of which only some are covered."""
    return {data: list(numbers) for data in terms.data if (numbers := terms.versions_of(data))}


def scope_rows_of(terms: Terms) -> Rows:
    """`scope_rows` for the ledger's record."""
    document = (terms.document or b"").hex()
    return scope_rows(terms.data, limited_versions(terms), terms.beneficiaries or (), document, terms.recipients or ())


def scope_rows(
    data: Sequence[str],
    versions: Mapping[str, Sequence[int]],
    beneficiaries: Sequence[str],
    document: str,
    recipients: Sequence[str],
) -> Rows:
    """Labels and texts. An agreement without `beneficiaries` doesn't limit them."""
    covered = _versions_text(())
    if versions:
        covered = Message("; ").join(Message(name, ": ", _versions_text(versions.get(name, ()))) for name in data)
    served = Message.of("not limited: the rows may also serve work with members that are not parties")
    if beneficiaries:
        served = Message.of("only jobs, studies and tasks among {orgs}", orgs=", ".join(beneficiaries))
    rows = [("versions", covered), ("beneficiaries", served)]
    if recipients:
        rows.insert(0, ("recipients", Message.of("only {orgs}", orgs=", ".join(recipients))))
    if document:
        rows.append(("document", Message.of("salted digest {digest}", digest=document)))
    return tuple(rows)


def _versions_text(numbers: Sequence[int]) -> str:
    if not numbers:
        return Message.of("all versions, including future ones")
    return Message.of("only {numbers}", numbers=", ".join(map(str, numbers)))
