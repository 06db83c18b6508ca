"""Passes the messages of a linkage between two workers, without daemons."""

from collections.abc import Sequence
from pathlib import Path

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.messages import IdTable, Step
from node.base.sandbox.extra_files import digest_of
from node.ledger.contracts.linkages import IdKind, Purpose


def id_table(path: Path, kind: IdKind) -> IdTable:
    """A table whose ids are in the column `id`."""
    return IdTable(path=str(path), sha256=digest_of(path), columns=("id",), kinds=(kind,))


async def exchange(
    proposer: LinkageWorker, answerer: LinkageWorker, purpose: Purpose, sizes: Sequence[int]
) -> list[Step]:
    """Run one attempt on the loaded ids, whose numbers are `sizes`. The proposer's steps have even positions."""
    await proposer.start(purpose, is_proposer=True, context=b"attempt", peer_ids=sizes[1])
    await answerer.start(purpose, is_proposer=False, context=b"attempt", peer_ids=sizes[0])
    steps = [await proposer.step(b"")]
    while (message := steps[-1].message) is not None:
        steps.append(await (proposer, answerer)[len(steps) % 2].step(message))
    return steps
