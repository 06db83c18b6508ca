"""Below protocol 5, drafts and remote proposals have only keys that release 0.5.0 can read."""

import tomllib
from contextlib import AsyncExitStack

import pytest

from node.api.member import known_protocol
from node.api.training.proposals import prepare
from node.testing.cluster import Cluster
from tests.members.test_figures import write_rows


@pytest.mark.parametrize("protocol", [4, 5])
async def test_pooled_metrics_are_drafted_and_sent_only_from_protocol_5(tmp_path, protocol):
    file, notes = tmp_path / "job.toml", []
    async with Cluster(1, network="memory", protocol=protocol) as cluster, AsyncExitStack() as stack:
        client = await stack.enter_async_context(cluster["m1"].connect(say=print))
        write_rows(cluster["m1"], 100)

        text = (await client.jobs.draft(cluster["m1"].folder.root / "rows.csv", label="ill")).text(file)

        assert await known_protocol(client) == protocol
    file.write_text(text if protocol == 5 else f'pooled_metrics = ["auc"]\n{text}')
    sent = prepare(file, {}, tmp_path, protocol, say=notes.append).job

    assert ("pooled_metrics" in tomllib.loads(text)) == ("pooled_metrics" in sent) == (protocol == 5)
    assert any("pooled_metrics is off" in note for note in notes) == (protocol == 4)
