"""A grant's terms as JSON, and as the rows that prompts, approvals and permits show."""

from collections.abc import Sequence

from node.app.text.timestamps import until_text
from node.app.text.words import words
from node.base.messages import Message
from node.edge.rpc.data_shapes import GrantTerms, ListedDataSet
from node.ledger.contracts import access

OUTSIDE_AGREEMENT = Message.finding(
    "outside-agreement", "This is outside your agreements with the recipient, so they neither limit nor end it."
)
WHOLE_FILE = Message.of("A recipient gets the whole file, with all its columns, and sees the file's name.")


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
        ("operations", words(terms["operations"])),
        ("versions", versions_text(terms)),
        ("ends", end_text(terms)),
        ("beneficiaries", ", ".join(terms["beneficiaries"] or ()) or Message.of("any member")),
    )


def authorized_members(data_set: ListedDataSet) -> list[str]:
    """Who may fetch its rows: by an authorization, or by a valid grant that this member gave or received."""
    valid = (grant for grant in data_set["grants"] if grant["state"] == "granted")
    return sorted({*data_set["authorized"], *(grant["recipient"] for grant in valid if grant["releases_rows"])})


def end_text(terms: GrantTerms) -> str:
    """The last day, or the time at which the grant ends."""
    return terms["until"] or Message.of("No end date")


def grant_effect(recipient: str, terms: GrantTerms) -> str:
    """What a grant gives its recipient."""
    versions = versions_text(terms)
    if set(terms["operations"]).isdisjoint(access.operation_names(access.ROW_OPERATIONS)):
        return Message.of(
            "The rows stay here: {recipient} cannot fetch them. Only a download or train grant shares the raw data. "
            "The grant covers {versions}.",
            recipient=recipient,
            versions=versions,
        )
    training = Message.of("It excludes training.")
    if "train" in terms["operations"]:
        training = Message.of("It includes training for the same purpose.")
    return Message.of(
        "A download or train grant shares the raw data: {recipient} can fetch the rows and their key, unless a "
        "privacy budget withholds the key. The grant covers {versions}. {training} Revoking the grant does not recall "
        "data that was already fetched.",
        recipient=recipient,
        versions=versions,
        training=training,
    )


def versions_text(terms: GrantTerms) -> str:
    """Such as `only version 2`."""
    versions = _numbers_text(terms)
    if columns := terms.get("columns"):
        return Message.of(
            "{versions}, with no other columns than: {columns}", versions=versions, columns=", ".join(columns)
        )
    if terms["versions"] is None and terms["ruled"] is None:
        return Message.of("the latest version at the time of the grant, and later ones with no further column")
    return versions


def _numbers_text(terms: GrantTerms) -> str:
    limit = terms["versions"]
    if terms["ruled"] is None and limit is not None:
        return Message.of("only {versions}", versions=_numbered(limit))
    if terms["ruled"] is None:
        return Message.of("the latest version at the time of the grant, and later ones")
    others = Message.of("any version that the owner's rule allows")
    if limit is not None:
        others = Message.of("any of {versions} that the owner's rule allows", versions=_numbered(limit))
    allowed = [number for number in terms["ruled"] if limit is None or number in limit]
    if not allowed:
        return others
    return Message.of("{versions}, and {others}", versions=_numbered(allowed), others=others)


def _numbered(versions: Sequence[int]) -> str:
    if len(versions) == 1:
        return Message.of("version {number}", number=versions[0])
    return Message.of("versions {numbers}", numbers=", ".join(map(str, versions)))
