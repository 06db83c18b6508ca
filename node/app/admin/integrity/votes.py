"""Verifies the vote log by the checksums of its frames."""

from collections.abc import Iterator
from functools import partial

from node.app.admin.integrity.stores import Damage, Part, Stores, describe_failure
from node.base.messages import Message
from node.edge.storage import FileError, read_genesis
from node.edge.storage.votelog import verify_vote_log


def vote_parts(stores: Stores) -> Iterator[Part]:
    """The log is a single part."""
    yield partial(_verify_votes, stores)


def _verify_votes(stores: Stores) -> Iterator[Damage]:
    path = stores.folder.votes
    try:
        verify_vote_log(path, read_genesis(stores.folder.genesis).body.digest)
    except FileError, FileNotFoundError:
        return  # The check of the folder reports an unreadable genesis and a missing log.
    except OSError as error:
        advice = Message.of(
            "stop the daemon, delete the file, and start the daemon; never use an older copy. Repair one member "
            "at a time. In a network of three or fewer, then run: {lepton recover}"
        )
        yield Damage(path, describe_failure(path, error), advice)
