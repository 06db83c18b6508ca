"""A job's worker on another machine, with its host in this process."""

import asyncio
import json

import pytest

from node.learning.worker.host import Host
from node.learning.worker.launch import Launch
from node.learning.worker.messages import StatisticsReply
from node.learning.worker.remote import HostSettings, RemoteWorker
from node.ml.ports import LearnerError


class Link:
    def __init__(self, folder):
        self.folder, self.host, self.replies, self.is_stopped = folder, None, asyncio.Queue(), False

    async def start(self, module):
        pass

    async def send(self, *frames):
        for header, parts in frames:
            if self.host is None:
                self.host = Host(self.folder, 1, header, "", lambda reply, _: self.replies.put_nowait(reply))
            else:
                await self.host._handle(header, parts)

    async def receive(self):
        return json.dumps({**await self.replies.get(), "parts": []}).encode(), b""

    async def stop(self):
        self.is_stopped = True


async def test_a_host_that_cannot_store_the_data_is_stopped_and_replaced(tmp_path):
    data, links = tmp_path / "rows.csv", []
    data.write_text("age\n1\n")

    def connect():
        # A file in place of the host's folder makes every write fail.
        links.append(Link(data))
        return links[-1]

    worker = RemoteWorker(connect, HostSettings(), Launch((), {}, None))
    with pytest.raises(LearnerError, match="cannot store the job's data"):
        await worker.call({"do": "statistics"}, [b"{}"], StatisticsReply, print, data)

    assert [link.is_stopped for link in links] == [True, True]
