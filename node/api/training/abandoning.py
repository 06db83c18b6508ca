"""Gives up the trees of a job that is stopping."""

from node.api.errors import InvalidArgument
from node.api.session import Question, Session, accepted, warn_if_slow
from node.api.shapes import Job
from node.base.messages import Message
from node.edge.rpc import Outcome
from node.edge.rpc.calls import Calls


async def abandon(session: Session, job: Job) -> Outcome:
    """See `Jobs.abandon`."""
    if job["proposer"] != session.settings.org:
        raise InvalidArgument(Message.of("Only {proposer} can give up this job's trees.", proposer=job["proposer"]))
    if not job["is_stopping"]:
        raise InvalidArgument(
            Message.of("Nothing was changed. Only the trees of a job that is stopping can be given up.")
        )
    words = Message.of("Give up the trees of {name} ({id})?", name=job["name"], id=job["id"][:16])
    loss = Message.of(
        "The job fails for all members, and has no model. This cannot be undone. If you wait instead, it ends with its "
        "trees as soon as all participants are online."
    )
    session.confirm(Question(words=words, notes=(loss,)))
    sending = session.client.call(Calls.abandon_job, bytes.fromhex(job["id"]))
    return accepted(await warn_if_slow(sending, session.say))
