"""`doctor` reports data that an earlier release handed over under a grant that does not allow it."""

from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.gather import gather
from node.app.folder.settings import Settings, write_settings
from node.base.types import Digest, OrgId
from node.ledger.contracts.access import Fetch, Revoke, Seal
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import Cluster
from tests.tools.sharing import add_rows, grant, say


async def test_a_key_that_was_released_for_statistics_or_compute_is_reported_to_both_sides(tmp_path):
    async with Cluster(2, network="memory", protocol=1) as cluster:
        await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
        grants = {one: await grant(cluster, "m1/rows", OrgId("m2"), one) for one in Operation}
        for one in (Operation.STATISTICS, Operation.COMPUTE):
            await say(cluster, "m1", "access", "seal", Seal(grants[one], 1, Digest(bytes(32))))
        # The fetch for evaluate gets no key, so it reveals nothing.
        for one in (Operation.STATISTICS, Operation.EVALUATE, Operation.DOWNLOAD, Operation.TRAIN):
            await say(cluster, "m2", "access", "fetch", Fetch(grants[one], 1))
        await say(cluster, "m1", "access", "revoke", Revoke(grants[Operation.STATISTICS], "over"))

        findings = {}
        for member in cluster.running:
            write_settings(member.folder.root, Settings(org=member.org, listen=member.listen))
            findings[member.org] = [one for one in examine(await gather(member.folder.root)) if one.area == "data"]

    (fetched, key_only), (received,) = findings["m1"], findings["m2"]
    assert (fetched.severity, key_only.severity) == (Severity.WARNING, Severity.NOTE)
    assert "m2 fetched m1/rows (version 1) under the statistics grant" in fetched.says
    assert "released to m2 under the compute grant" in key_only.says
    assert "data remove m1/rows" in received.advice
