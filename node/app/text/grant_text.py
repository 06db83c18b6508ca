"""A grant's terms as JSON, and as the rows that prompts, approvals and permits show."""

from collections.abc import Sequence

from node.app.text.timestamps import until_text
from node.base.messages import Message
from node.edge.rpc.data_shapes import GrantTerms
from node.ledger.contracts import access

OUTSIDE_AGREEMENT = Message.finding(
    "outside-agreement", "This is outside your agreements with the recipient, so they neither limit nor end it."
)


def terms_document(terms: access.GrantTerms) -> GrantTerms:
    """The terms as commands and the HTTP API return them."""
    return {
        "operations": access.operation_names(terms.operations),
        "versions": None if terms.versions is None else list(terms.versions),
        "until": None if terms.ends_ms is None else until_text(terms.ends_ms),
        "beneficiaries": None if terms.beneficiaries is None else list(terms.beneficiaries),
        "agreement": None if terms.agreement is None else terms.agreement.hex(),
        "ruled": None if terms.ruled is None else list(terms.ruled),
        "columns": None if terms.columns is None else list(terms.columns),
    }


def terms_rows(terms: GrantTerms) -> tuple[tuple[str, str], ...]:
    """Labels and texts. They state the absence of a limit too."""
    return (
        ("operations", ", ".join(terms["operations"])),
        ("versions", versions_text(terms)),
        ("ends", terms["until"] or "when it is revoked"),
        ("beneficiaries", ", ".join(terms["beneficiaries"] or ["any member"])),
    )


def grant_effect(recipient: str, terms: GrantTerms) -> str:
    """What a grant gives its recipient."""
    versions = f"The grant covers {versions_text(terms)}."
    if set(terms["operations"]).isdisjoint(access.operation_names(access.ROW_OPERATIONS)):
        return (
            f"The rows stay here: {recipient} cannot fetch them. Only a download or train grant shares the raw data. "
            f"{versions}"
        )
    training = "includes training for the same purpose" if "train" in terms["operations"] else "excludes training"
    return (
        f"A download or train grant shares the raw data: {recipient} can fetch the rows and their key, unless a "
        f"privacy budget withholds the key. {versions} It {training}. Revoking the grant does not recall data that "
        "was already fetched."
    )


def versions_text(terms: GrantTerms) -> str:
    """Such as `only version 2`."""
    if columns := terms.get("columns"):
        return f"{_numbers_text(terms)}, with no other columns than: {', '.join(columns)}"
    if terms["versions"] is None and terms["ruled"] is None:
        return f"{_numbers_text(terms)} with no further column"
    return _numbers_text(terms)


def _numbers_text(terms: GrantTerms) -> str:
    limit = terms["versions"]
    if terms["ruled"] is None:
        return (
            "the latest version at the time of the grant, and later ones"
            if limit is None
            else f"only {_numbered(limit)}"
        )
    others = "any version" if limit is None else f"any of {_numbered(limit)}"
    allowed = [number for number in terms["ruled"] if limit is None or number in limit]
    if not allowed:
        return f"{others} that the owner's rule allows"
    return f"{_numbered(allowed)}, and {others} that the owner's rule allows"


def _numbered(versions: Sequence[int]) -> str:
    noun = "version" if len(versions) == 1 else "versions"
    return f"{noun} {', '.join(map(str, versions))}"
