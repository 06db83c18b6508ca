"""Lets a person extend a grant to a version that it does not cover. Functions block."""

from node.api.errors import InvalidArgument
from node.app.consent.entries.coverage import is_covered
from node.app.consent.entries.grant_terms import permitted_terms
from node.app.consent.entries.sharing_review import SharingReview, extension_review
from node.app.consent.entries.shown import Shown
from node.base.codec import decode
from node.base.messages import Message
from node.core.permits import Permit
from node.ledger.contracts import access


def review_extension(shown: Shown, grant: Permit, number: int | None) -> tuple[int, SharingReview] | None:
    """For the version with this number on the ledger, by default the latest. None if the grant covers that.

    Raises `InvalidArgument`.
    """
    basis = decode(access.Basis, grant.terms)
    registered = shown.registered(basis.data)
    if number is None and not registered:
        return None
    number = list(registered)[-1] if number is None else number
    if number not in registered:
        raise InvalidArgument(
            Message.of(
                "version {number} of {data} is not in your vault; choose another", number=number, data=basis.data
            )
        )
    version = registered[number]
    if is_covered(shown, grant, number, version):
        return None
    terms = permitted_terms(shown.journal, grant)
    if not terms.covers(number):
        raise InvalidArgument(
            Message.of(
                "the grant's terms on the ledger rule out version {number}, so {org} must request it",
                number=number,
                org=basis.recipient,
            )
        )
    if terms.unlisted(column.name for column in version.columns):
        raise InvalidArgument(
            Message.of(
                "the grant lists its columns on the ledger, so repeat: {lepton agreement sign} {id} --grant",
                id=(terms.agreement or b"").hex()[:8],
            )
        )
    return number, extension_review(shown, basis, terms, number)
