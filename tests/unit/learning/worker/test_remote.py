"""A job's worker on another machine, with its host in this process."""

import asyncio
import io
import json
from functools import partial

import pytest

from node.base.clusters import STARTED_LINE, queue_note
from node.base.ml.ports import LearnerError
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.trees.boosting import Boosting
from node.learning.trees.site import Site
from node.learning.trees.table import open_table
from node.learning.worker.host import Host
from node.learning.worker.launch import Launch
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import StatisticsReply, StatisticsRequest
from node.learning.worker.remote import HostSettings, RemoteWorker
from tests.tools.tree_jobs import HEADER, tree_recipe, tree_rows


class Link:
    def __init__(self, folder):
        self.folder, self.host, self.replies, self.is_stopped = folder, None, asyncio.Queue(), False

    async def start(self, module, on_queue):
        pass

    async def send(self, *frames):
        for header, parts in frames:
            if self.host is None:
                self.host = Host(self.folder, 1, header, "", lambda *reply: self.replies.put_nowait(reply))
            else:
                await self.host._handle(header, parts)

    async def receive(self):
        header, parts = await self.replies.get()
        self.body = io.BytesIO(b"".join(parts))
        return json.dumps({**header, "parts": list(map(len, parts))}).encode(), sum(map(len, parts))

    async def read_body(self, length):
        return self.body.read(length)

    async def stop(self):
        self.is_stopped = True
        await self.host._learner.close_all()


async def test_a_host_that_cannot_store_the_data_is_stopped_and_replaced(tmp_path):
    data, links = tmp_path / "rows.csv", []
    data.write_text("age\n1\n")

    def connect():
        # A file in place of the host's folder makes every write fail.
        links.append(Link(data))
        return links[-1]

    worker = RemoteWorker(connect, HostSettings(), Launch((), {}, None))
    with pytest.raises(LearnerError, match="cannot store the job's data"):
        await worker.call(StatisticsRequest(), [b"{}"], StatisticsReply, print, data)

    assert [link.is_stopped for link in links] == [True, True]


@pytest.mark.tier("ci")
async def test_a_host_computes_the_same_histograms_and_keeps_its_rows_loaded(tmp_path):
    data, job, recipe = tmp_path / "rows.csv", bytes(32), json.dumps(tree_recipe()).encode()
    data.write_text(HEADER + tree_rows(0))
    learner = ProcessLearner("m1", remote=partial(RemoteWorker, lambda: Link(tmp_path / "host"), HostSettings()))
    try:
        blob = (await learner.statistics(job, recipe, data)).blob
        encoded = (await learner.prepare(job, recipe, {"m1": blob})).preprocessing
        preprocessing = read_preprocessing(encoded)
        state = Boosting(preprocessing, None).initial()

        histograms = await learner.contribute(job, encoded, data, state, evaluates=False)

        site = Site(preprocessing, open_table(preprocessing.recipe, data, b""))
        assert histograms.words == site.contribute(state).tobytes()
        assert learner._processes[job].has_loaded(encoded, data)
    finally:
        await learner.close_all()


@pytest.mark.parametrize("is_queued", [True, False])
async def test_the_log_says_when_a_queued_batch_job_has_started(tmp_path, is_queued):
    class QueuedLink(Link):
        async def start(self, module, on_queue):
            on_queue("7" if is_queued else "")

    log = []
    worker = RemoteWorker(partial(QueuedLink, tmp_path), HostSettings(), Launch((), {}, None, output=log.extend))

    await (await worker._start()).stop()

    assert log == ([queue_note("7"), STARTED_LINE] if is_queued else [])
