"""The client reports an invalid argument itself, before it sends a transaction."""

from unittest.mock import AsyncMock

import pytest

from node.api import InvalidArgument
from node.api.session import Session
from node.base.errors import ExplainedError
from node.ledger.contracts.resources import Amount, Apply
from node.testing.cluster import Cluster
from tests.tools.sharing import say

LONG = "x" * 1001


async def test_invalid_arguments_never_reach_the_ledger(tmp_path, monkeypatch):
    # Members in this process have no key files.
    monkeypatch.setattr(Session, "vault", AsyncMock())
    rows, offer, task = (tmp_path / name for name in ("rows.csv", "offer.toml", "task.toml"))
    rows.write_text("x" * 201 + "\n1\n")
    offer.write_text("cpu = 1\nlease = { cpu = 2 }\n")
    task.write_text('program = "p.py"\nsplit = 1\nrun_at_most = "400 d"\n')
    (tmp_path / "p.py").write_text("def run(item, data, config): pass\n")
    terms = {"data": ["rows"], "purposes": ["a"], "operations": ["train"], "until": "2001-01-01"}
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as member:
        cases = [
            (lambda: member.data.add(rows, "rows", label=LONG, purpose=""), "the label has 1,001 characters"),
            (lambda: member.data.add(rows, "rows", label="", purpose=""), "the name of column 1 has 201"),
            (lambda: member.agreements.draft("t", parties=["m2"], **terms), "2001-01-01 is in the past"),
            (lambda: member.requests.ask("m2/rows", purpose="", operation="train"), "the purpose is empty"),
            (lambda: member.resources.offer(offer), "offer.toml: `cpu` is 2 for one lease but only 1"),
            (lambda: member.resources.lease("1h"), "the lease asks for nothing"),
            (lambda: member.resources.renew("00", "0s"), "the lease must be longer than 0 s"),
            (lambda: member.tasks.run(task), "task.toml: `run_at_most` is longer than"),
        ]
        for call, message in cases:
            with pytest.raises(ExplainedError, match=message):
                await call()
        for method in (
            *(member.agreements.withdraw, member.requests.refuse, member.requests.revoke, member.resources.release),
            *(member.tasks.stop, member.jobs.refuse, member.jobs.leave),
        ):
            with pytest.raises(InvalidArgument, match="the reason has 1,001 characters"):
                await method("00", LONG)


async def test_renewing_an_application_says_that_it_is_not_granted_yet():
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as member:
        applied = await say(cluster, "m1", "resources", "apply", Apply(Amount(1, 1), 3_600_000, 3_600_000))

        with pytest.raises(InvalidArgument, match="has not been granted yet"):
            await member.resources.renew(applied.hex(), "1h")
