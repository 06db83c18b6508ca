"""A data owner's consent to queries on the other owners' tables without it."""

from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.api.shapes import Study
from node.api.study.choice import short
from node.base.messages import Message
from node.edge.rpc import Outcome
from node.ledger.contracts import studies


async def give_consent(session: Session, study: Study) -> Outcome:
    """Consent after confirmation, without approving or ending the study."""
    from node.api.study.text import WITHOUT_ALLOWED

    require_consent_possible(session, study, Message.of("this consent"))
    words = Message.of(
        "Permanently allow the other owners of study {id} to query their tables without you?", id=short(study["id"])
    )
    session.confirm(Question(words=words, notes=(WITHOUT_ALLOWED,)))
    return await submit_consent(session, study)


def require_consent_possible(session: Session, study: Study, subject: str = "") -> None:
    """Raise `InvalidArgument` unless this member can consent. The default `subject` is another command's option."""
    subject = subject or Message.option("--allow-without-me")
    if session.settings.org not in study["owners"]:
        owners = ", ".join(study["owners"])
        raise InvalidArgument(
            Message.of("{subject} applies only to the study's data owners: {owners}", subject=subject, owners=owners)
        )


async def submit_consent(session: Session, study: Study) -> Outcome:
    """Send the consent. With two approvers, the first one's is only stored."""
    consent = studies.AllowWithout(parse_digest(study["id"], "study"))
    return await session.submit(studies.CONTRACT, "allow-without", consent)
