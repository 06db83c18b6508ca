"""Two worker processes, driven as the daemons drive them."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from node.analytics.linkage.client import LinkageWorker
from node.analytics.linkage.errors import LinkageError, PeerError
from node.analytics.linkage.messages import BATCH_IDS, MESSAGE_BYTES_MAX
from node.ledger.contracts.linkages import IdKind, Purpose
from tests.tools.linkage import exchange, id_table

pytestmark = pytest.mark.tier("ci")


@pytest.fixture
async def workers():
    async with AsyncExitStack() as stack:
        both = LinkageWorker(None), LinkageWorker(None)
        for worker in both:
            stack.push_async_callback(worker.stop)
        yield both


def table(path: Path, ids: list[str]):
    path.write_text("id,age\n" + "".join(f"{id_},50\n" for id_ in ids))
    return id_table(path, IdKind.INTEGER)


async def test_workers_find_the_rows_of_a_plain_join(workers, tmp_path):
    proposer, answerer = workers
    ours = ["5", "", "007", "900000", "7.0", "3"]
    theirs = [str(number) for number in range(BATCH_IDS + 10, 3, -1)]
    summaries = await asyncio.gather(
        proposer.load(table(tmp_path / "a.csv", ours)), answerer.load(table(tmp_path / "b.csv", theirs))
    )
    sizes = [summary.ids for summary in summaries]

    steps = await exchange(proposer, answerer, Purpose.MATCH, sizes)

    own, other = await proposer.result(), await answerer.result()
    assert (own.shared, list(own.rows)) == (2, [0, 2, 4])
    assert (other.shared, [theirs[row] for row in other.rows]) == (2, ["7", "5"])
    assert list(own.keys) == [other.keys[-1], other.keys[0], other.keys[0]]
    assert other.keys[:] == [own.keys[1], own.keys[0]] != [own.keys[0]] * 2
    assert [step.progress for step in steps[::2]] == [0, 0.5, 0.5, 1]
    assert max(len(step.message or b"") for step in steps) <= MESSAGE_BYTES_MAX

    sizes[1] = (await answerer.load(table(tmp_path / "b.csv", ["7", "8"]))).ids
    for purpose, rows in [(Purpose.COUNT, []), (Purpose.DEDUPLICATE, [2, 4])]:
        await exchange(proposer, answerer, purpose, sizes)
        own, other = await proposer.result(), await answerer.result()
        assert (own.shared, list(own.rows), list(own.keys)) == (1, rows, [])
        assert (other.shared, list(other.rows)) == (None, [])


async def test_each_attempt_has_fresh_keys_and_ends_with_any_error(workers, tmp_path):
    worker = workers[0]
    ids = table(tmp_path / "a.csv", ["1", "2"])

    async def first_message() -> bytes:
        await worker.start(Purpose.MATCH, is_proposer=True, context=b"same", peer_ids=1)
        return (await worker.step(b"")).message

    with pytest.raises(LinkageError, match="changed while"):
        await worker.load(ids.model_copy(update={"sha256": "0" * 64}))
    await worker.load(ids)
    assert await first_message() != await first_message()
    with pytest.raises(LinkageError, match="no finished attempt"):
        await worker.result()
    with pytest.raises(PeerError, match="wrong length"):
        await worker.step(bytes(2 * MESSAGE_BYTES_MAX))
    with pytest.raises(LinkageError, match="no attempt in progress"):
        await worker.step(b"")
    with pytest.raises(PeerError, match="at most 10,000,000"):
        await worker.start(Purpose.MATCH, is_proposer=True, context=b"", peer_ids=2**40)

    await first_message()
    os.kill(worker.pid, signal.SIGKILL)
    with pytest.raises(LinkageError, match="linkage process was killed"):
        await worker.step(b"")
    assert worker.pid is None


def test_the_daemons_side_imports_no_table_reader():
    check = "import sys, node.app.daemon.linkages.approval; assert not {'pyarrow', 'node.tables'} & set(sys.modules)"

    subprocess.run([sys.executable, "-c", check], check=True)
