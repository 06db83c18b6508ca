"""The audit trail says that data left only if the journal does."""

from node.ledger.contracts.access import Fetch, Operation
from node.testing.cluster import Cluster
from tests.members.test_audit_trail import audit, entries, recorded
from tests.tools.sharing import add_rows, fetched, grant, say


async def test_fetch_counts_only_if_the_owner_served_it(tmp_path):
    async with Cluster(2, network="memory") as cluster, (owner := cluster["m2"]).connect() as member:
        await add_rows(cluster, "m2/rows", "age\n" + "41\n" * 30, tmp_path)
        basis = await grant(cluster, "m2/rows", "m1", Operation.DOWNLOAD)
        # The recipient records a fetch, but never asks for the key.
        await say(cluster, "m1", "access", "fetch", Fetch(basis, 1))
        await cluster.until(lambda: recorded(owner)["fetch-requested"] == 1)

        (summary,) = (await member.audit.trail(data="rows"))["summary"]
        assert (summary["fetches"], summary["ledger_only"]) == (0, 1)
        screen = await audit(owner, "--data", "rows")
        assert "Only on the ledger, and not counted above: 1 unconfirmed use of m2/rows by m1." in screen
        assert "only on the ledger: the journal has no record that anything was sent" in screen
        assert "Fetched" not in screen

        assert (await fetched(cluster["m1"], "m2/rows"))["state"] == "here"
        await say(cluster, "m1", "access", "fetch", Fetch(basis, 1))

        (summary,) = (await member.audit.trail(data="rows"))["summary"]
        assert (summary["fetches"], summary["ledger_only"]) == (1, 2)
        assert "a replica could have served it" in (await entries(owner, "fetch-requested"))[-1]["outcome"]
