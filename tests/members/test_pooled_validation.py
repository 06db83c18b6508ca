"""Four sites with 20 validation examples each select the same model as a plain PyTorch loop."""

import asyncio
import runpy
import shutil
from contextlib import AsyncExitStack

import pytest
import torch

import lepton
from node.api.model_cards import verify_card
from node.app.authoring.drafts.script import draft_script
from node.cli.jobs.metrics import print_metrics
from node.cli.jobs.watch import _watch_until_ended
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, finished, outputs, start
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis

SITES = ("m1", "m2", "m3", "m4")
ROUNDS = 5
SCRIPT = f"""\
import torch

import lepton

(x, y), (x_test, y_test) = torch.load(lepton.data_path("m1.pt"))
model = torch.nn.Linear(3, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=0.15)


def validate():
    errors = model(x_test) - y_test
    return {{"loss": errors.square().mean(), "mae": errors.abs().mean()}}


for epoch in lepton.rounds(
    model, examples=len(x), evaluate=validate, validation_examples=len(x_test), default={ROUNDS}, end_with="best"
):
    optimizer.zero_grad()
    (model(x) - y).square().mean().backward()
    optimizer.step()
torch.save(model.weight.detach(), "final.pt")
"""


@pytest.fixture
def sites(tmp_path, monkeypatch):
    """The validation targets are smaller than those of training, so that a model in the middle is best."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "train.py").write_text(SCRIPT)
    data = {}
    for seed, site in enumerate(SITES):
        x, x_test = torch.randn(60, 3, generator=torch.Generator().manual_seed(seed)).split([40, 20])
        data[site] = ((x, x.sum(1, keepdim=True)), (x_test, 0.5 * x_test.sum(1, keepdim=True)))
        torch.save(data[site], f"{site}.pt")
    return data


def plain_loop(data):
    """Full-batch FedAvg is gradient descent on all rows. Returns the best round, its weights and each loss."""
    (x, y), (x_test, y_test) = (map(torch.cat, zip(*part, strict=True)) for part in zip(*data, strict=True))
    weights = [torch.zeros(1, 3)]
    for _ in range(ROUNDS):
        weights.append(weights[-1] - 0.15 * 2 * (x @ weights[-1].T - y).T @ x / len(x))
    losses = [(x_test @ weight.T - y_test).square().mean().item() for weight in weights]
    best = losses.index(min(losses))
    assert 0 < best < ROUNDS
    return best, weights[best], losses


@pytest.mark.tier("release")
def test_plain_python_ends_with_its_own_best_model(sites):
    runpy.run_path("train.py")

    torch.testing.assert_close(torch.load("final.pt"), plain_loop([sites["m1"]])[1])


@pytest.mark.tier("release")
def test_a_simulation_selects_like_a_plain_loop(sites, tmp_path):
    best, weights, losses = plain_loop(sites.values())

    result = lepton.simulate("train.py", data=[f"{site}.pt" for site in SITES], outputs=tmp_path / "outputs")

    assert result.best.round == best
    assert [scores.score for scores in result.rounds] == pytest.approx(losses, abs=1e-4)
    assert result.stopped_because == f"The job reached its last round, {ROUNDS}."
    torch.testing.assert_close(torch.load(tmp_path / "outputs/m3/final.pt"), weights, rtol=0, atol=1e-4)


@pytest.mark.tier("release")
def test_a_script_that_ends_with_another_model_than_the_result_is_warned(sites, tmp_path, capfd):
    (tmp_path / "train.py").write_text(SCRIPT.replace('end_with="best"', 'end_with="last"'))

    result = lepton.simulate("train.py", data=[f"{site}.pt" for site in SITES])

    assert f"lepton: the job's result is round {result.best.round}'s model" in "".join(capfd.readouterr())


@pytest.mark.usefixtures("forked_programs")
async def test_a_job_selects_like_a_plain_loop_and_only_participants_see_the_scores(sites, tmp_path, capsys):
    (best, weights, losses), file = plain_loop(sites.values()), tmp_path / "job.toml"
    await asyncio.to_thread(draft_script, tmp_path / "train.py", file, tmp_path / "m1.pt")

    async with Cluster(members=5, network="memory", settings=SETTINGS) as cluster, AsyncExitStack() as stack:
        clients = {org: await stack.enter_async_context(cluster[org].connect(say=print)) for org in (*SITES[1:], "m5")}
        outsider, proposer = clients.pop("m5"), clients["m2"]
        for org in SITES:
            torch.save(sites[org], cluster[org].folder.root / "own.pt")
        job = await proposer.jobs.propose(file, participants=SITES)
        async with AsyncExitStack() as first:
            everyone = clients | {"m1": await first.enter_async_context(cluster["m1"].connect(say=print))}
            await start(cluster, everyone, job, {org: cluster[org].folder.root / "own.pt" for org in SITES})
        inside, _ = await _watch_until_ended(proposer, job.id)
        outside, _ = await _watch_until_ended(outsider, job.id)
        await cluster.kill("m5")
        await finished(cluster, job)
        print_metrics(inside)
        print_metrics(outside)
        write_genesis(cluster)
        shutil.copy(cluster["m1"].folder.genesis, cluster["m2"].folder.genesis)
        (card := tmp_path / "card.html").write_text(await proposer.model_cards.create(job.id))
        model = (await proposer.models.show(job.id)).path
        verified = verify_card(card, genesis=cluster["m1"].folder.genesis, model=model)
        async with dashboard(cluster) as (_, _, browser):
            page = (await browser.open(f"/jobs/{job.id}"))[2]
        final = torch.load(outputs(cluster["m4"], job) / "final.pt")

    assert inside["model_round"] == outside["model_round"] == verified.model_round == best
    assert [entry["pooled_scores"]["means"]["loss"] for entry in inside["figures"]] == pytest.approx(losses, abs=1e-4)
    assert inside["figures"][0]["pooled_scores"]["examples"] == {"loss": 80, "mae": 80}
    torch.testing.assert_close(final, weights, rtol=0, atol=1e-4)
    (published,) = outside["figures"]
    assert (published["pooled_scores"], published["members"]) == (None, {})
    assert inside["figures"][0]["score"] == {
        "metric": "loss",
        "value": pytest.approx(losses[0], abs=1e-4),
        "kind": "mean",
    }
    assert published["score"] == {"metric": "loss", "value": published["together"], "kind": "rounded_mean"}
    assert published["together"] == pytest.approx(losses[best], rel=0.011)
    printed = capsys.readouterr().out
    assert f"round   {ROUNDS}: loss {losses[-1]:.3f} (mean of members)" in printed
    assert "Only the job's participants have the exact scores." in printed
    assert "The job reached its last round" in page
    assert "weighted by validation examples" in page
    assert f"{ROUNDS} of {ROUNDS}" in card.read_text()
    assert "Mean, weighted by validation examples" in card.read_text()
