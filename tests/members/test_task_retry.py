"""An item on another member's data runs again only as a retry, under a grant that is still in force."""

import pytest

from node.edge.rpc import DaemonRefused
from node.edge.storage import KeyName
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import Cluster
from tests.members.test_privacy_budgets import DATA, M1, M2, ROWS
from tests.tools.sharing import PURPOSE, add_rows, grant

WAIT_S = 120
PROGRAM = """
def run(item, data, config):
    print("the first row")
    raise ValueError("a cell")
"""


async def test_an_item_on_data_is_retried_only_under_its_grant_and_its_log_stays_with_the_data(tmp_path, monkeypatch):
    async with (
        Cluster(2, network="memory") as cluster,
        cluster[M1].connect(confirm=lambda _question: None) as owner,
        cluster[M2].connect() as requester,
    ):
        # The keys of an in-process member are not on disk.
        keys = [key for key in cluster[M2].keys.held if key.name is KeyName.DATA]
        monkeypatch.setattr("node.api.tasks.member_passphrase", lambda *_: "")
        monkeypatch.setattr("node.api.tasks.load_data_keys", lambda *_: keys)
        await add_rows(cluster, DATA, ROWS, tmp_path)
        request = await grant(cluster, DATA, M2, Operation.COMPUTE)
        (program := tmp_path / "failing.py").write_text(PROGRAM)
        await owner.programs.allow(program)
        (file := tmp_path / "task.toml").write_text(f'program = "failing.py"\npurpose = "{PURPOSE}"\ndata = ["{DATA}"]')

        first = (await requester.tasks.run(file)).id
        await cluster.until(lambda: requester.tasks.end(first), WAIT_S)
        second = (await requester.tasks.retry(first)).id
        await cluster.until(lambda: requester.tasks.end(second), WAIT_S)
        revoked = await owner.requests.revoke(request.hex(), "enough")
        await cluster.until(lambda: cluster[M2].height >= revoked.height, WAIT_S)

        with pytest.raises(DaemonRefused, match="may not compute"):
            await requester.tasks.retry(second)
        sent, (kept,) = await requester.tasks.logs(second), await owner.tasks.logs(second)
        assert [(one["runner"], one["log"], "a cell" in one["failure"]) for one in sent] == [(M1, "", False)] * 2
        assert kept["log"].startswith("the first row\nTraceback")
        assert kept["failure"].endswith("ValueError: a cell")
        assert "logs" in [path["content"] for path in (await owner.purge(second))["paths"]]
        assert [path.name for path in cluster[M1].folder.tasks.glob("logs/*")] == [first]
