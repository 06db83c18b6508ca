"""A finding in a round holds back a member's updates until its approvers accept it."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from node.app.authoring.drafts.script import draft_script
from node.app.consent.entries.holds import HELD_CODE, hold_entries, watch_entries, why_held
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.findings.acceptance import FindingError
from node.base.messages import Message, has_code
from node.core.permits.slots import InputSlot
from node.edge.rpc import AWAITS_SECOND
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, WAIT_S, finished
from tests.members.test_two_approvers import ANA, BEN, TWO, by, events
from tests.members.test_web import dashboard
from tests.tools.tracking import RECIPE, job_view

pytestmark = pytest.mark.usefixtures("forked_programs")

CODE = "copy-discards-model"
SCRIPT = """\
import torch
import lepton

seen = int(open(lepton.data_path()).read())
model = torch.nn.Linear(2, 1, bias=False)
torch.nn.init.zeros_(model.weight)
master = model.weight.detach().clone().requires_grad_()
optimizer = torch.optim.SGD([master], lr=0.2)
for _ in lepton.rounds(model, examples=20, local=[master], default=3):
    for _ in range(10):
        model.zero_grad()
        (model(torch.eye(2)[seen]) - 1).square().mean().backward()
        master.grad = model.weight.grad
        optimizer.step()
        model.weight.data.copy_(master.data)
"""


async def test_a_member_that_discards_the_global_model_waits_for_both_approvers_even_after_a_restart(tmp_path):
    (script := tmp_path / "train.py").write_text(SCRIPT)
    (data := tmp_path / "seen").write_text("0")
    await asyncio.to_thread(draft_script, script, tmp_path / "job.toml", data)

    async with Cluster(members=2, network="memory", settings=SETTINGS | TWO) as cluster, AsyncExitStack() as stack:
        holder = cluster["m2"]
        first, second = [await stack.enter_async_context(cluster[org].connect(say=print)) for org in ("m1", "m2")]
        job = await first.jobs.propose(tmp_path / "job.toml")
        await cluster.until_height(job.height)
        for seen, (org, client, accept) in enumerate([("m1", first, [CODE]), ("m2", second, [])]):
            (own := cluster[org].folder.root / "seen").write_text(str(seen))
            await client.programs.allow(job.id)
            for approver in (ANA, BEN):
                await by(approver, client.jobs.approve(job.id, own, accept=accept))

        def reason_to_hold():
            return holder.up.training.status()["failing_jobs"].get(job.id, "")

        def awaited():
            return cluster["m1"].up.backend.jobs(job.transaction)[0]["awaited"]

        def rounds_sent():
            """The ledger's round doesn't show this, because a member trains round 2 while round 1 is still closing."""
            journal = journal_of(holder.folder).read()
            return [number for number in (1, 2, 3) if journal.release(InputSlot(job.transaction, number).key)]

        await cluster.until(lambda: reason_to_hold() and awaited() == ["m2"], WAIT_S)
        await cluster.kill("m2")
        await cluster.restart("m2")
        await cluster.until(reason_to_hold, WAIT_S)
        second = await stack.enter_async_context(holder.connect(say=print))

        reason = (await second.status())["failing_jobs"][job.id]
        assert has_code(reason, HELD_CODE)
        assert "overwrites the global model" in reason
        assert f"lepton permit accept {job.id[:16]} --accept {CODE}" in reason
        assert [item["id"] for item in await second.inbox()] == [job.id]
        assert CODE not in str([await first.jobs.get(job.id), (await first.status())["failing_jobs"]])
        settings = holder.folder.settings.read_text()
        async with dashboard(cluster, org="m2") as (_, _, browser):
            assert 'action="/do/permits.accept"' in (await browser.open(f"/jobs/{job.id}"))[2]
            assert f'value="{CODE}"' in (await browser.confirm("/do/permits.accept", {"permit": job.id}))[2]
        holder.folder.settings.write_text(settings)
        with pytest.raises(FindingError, match=f"add --accept {CODE}"):
            await by(ANA, second.permits.accept(job.id))
        assert (await by(ANA, second.permits.accept(job.id, accept=[CODE]))).code == AWAITS_SECOND
        with pytest.raises(FindingError, match="both approvers must"):
            await by(BEN, second.approvals.confirm(job.id))
        assert reason_to_hold()
        assert (rounds_sent(), awaited()) == ([1], ["m2"])

        await by(BEN, second.approvals.confirm(job.id, accept=[CODE]))
        await finished(cluster, job)

        assert rounds_sent() == [1, 2, 3]
        assert len(events(holder, "findings-accepted")) == 2
        assert await second.inbox() == []
        assert (await first.jobs.get(job.id))["state"] == "done"


@pytest.mark.parametrize(
    ("recipe", "is_new", "is_held"),
    [(RECIPE, True, True), (RECIPE, False, False), (RECIPE | {"privacy": {"epsilon": 1, "delta": 1e-6}}, True, False)],
    ids=["new permit", "earlier release's permit", "private job"],
)
def test_only_a_new_permit_without_privacy_is_held(tmp_path, recipe, is_new, is_held):
    job, journal = job_view(recipe), journal_of(Folder(tmp_path))
    if is_new:
        journal.update(lambda current: watch_entries(current, job))

    journal.update(lambda current: hold_entries(current, job.id, [Message.finding(CODE, "it does")]))

    assert (why_held(journal.read(), job.id) is not None) is is_held
