"""A tree job looks like an ordinary job in the commands, the dashboard, the trackers and its model card."""

import html
import json
import re

import pytest

from node.api import Member
from node.api.model_cards import verify_card
from node.app.admin.daemon_status import daemon_info
from node.app.daemon.metrics import _quality
from node.app.folder.program_files import job_outputs
from node.app.text.disclosures import LEARN_HISTOGRAMS
from node.cli.admin.status import _activity_rows
from node.cli.jobs.boosting import print_losses
from node.cli.jobs.terms import print_job
from node.cli.jobs.watch import _watch_until_ended
from node.learning.spec.modelfile import open_forest
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis
from tests.tools.tracking import FakeMlflow, read_events, rounded
from tests.tools.tree_jobs import HEADER, tree_job, tree_rows

COLUMN = "<b>[red]x"


async def start_tree_job(cluster, file, orgs):
    """Propose and approve a job that overfits and so stops early. Returns its id."""
    job = json.loads(json.dumps(tree_job(rounds=300, patience=3)).replace('"x"', json.dumps(COLUMN)))
    job["recipe"]["model"] |= {"learning_rate": 0.7, "min_child_weight": 0.1}
    file.write_text(json.dumps(job))
    async with Member(cluster["m1"].folder.root) as member:
        proposed = await member.jobs.propose(file, participants=orgs)
    await cluster.until_height(proposed.height)
    for seed, org in enumerate(orgs):
        (cluster[org].folder.root / "rows.csv").write_text(HEADER.replace("x", COLUMN, 1) + tree_rows(seed, 400))
        outcome = await cluster[org].up.backend.approve(proposed.transaction, "rows.csv", "", b"", ())
        assert outcome.accepted, outcome.reason
    return proposed.id


@pytest.mark.tier("release")
async def test_every_view_counts_boosting_rounds_and_has_one_model(tmp_path, capsys):
    with FakeMlflow() as server:
        async with (
            Cluster(2, network="memory", settings={"tracking": {"mlflow": server.url}}) as cluster,
            dashboard(cluster) as (m1, _, browser),
            Member(m1.folder.root) as client,
        ):
            id_ = await start_tree_job(cluster, tmp_path / "job.json", ["m1"])
            job, status = await _watch_until_ended(client, id_)
            print_job(job, "m1")
            print_losses(job, job["boosting"])
            (model,) = await client.models.list(id_)
            paths = (f"/jobs/{id_}", "/jobs", f"/jobs/compare?job={id_}", "/jobs/models", "/")
            page, listing, comparison, models_page, _ = pages = [(await browser.open(path))[2] for path in paths]
            write_genesis(cluster)
            (tmp_path / "card.html").write_text(await client.model_cards.create(id_))
            verified = verify_card(tmp_path / "card.html", genesis=m1.folder.genesis, model=model["path"])
            await cluster.until(lambda: any(m1.folder.tracking.glob("*.mlflow-*")))
            await cluster.until(lambda: any(m1.folder.tracking.glob("*.tensorboard")))
            events = read_events(job_outputs(m1.folder, bytes.fromhex(id_)).path)["lepton-metrics"]
            with open(model["path"], "rb") as file:  # noqa: ASYNC230 a small file
                forest = open_forest(file.read())[1]
            await client.models.remove(id_)
            without_file = (await client.jobs.get(id_))["boosting"]
            await cluster.until_height(status["height"])
            outsider = cluster["m2"].up.backend.jobs(bytes.fromhex(id_))[0]

    boosting, best, trained = job["boosting"], forest.rounds, len(forest.validation_loss) - 1
    assert boosting == without_file == status["boosting"]
    assert (boosting["rounds"], boosting["best_round"], boosting["stopped_early"]) == (best + 3, best, True)
    assert boosting["validation_loss"] == min(forest.validation_loss)
    assert [entry["training_round"] for entry in job["figures"]] == [job["model_round"]]
    assert (outsider["boosting"]["rounds"], outsider["figures"], outsider["model"]) == (None, [], job["model"])

    printed = " ".join(re.sub("[│┃]", "", capsys.readouterr().out).split())
    for text in (f"boosting round {trained} of 300", "done: stopped early", "final model on your", COLUMN):
        assert text in printed

    row = dict(_activity_rows(status | {"job": id_}, daemon_info(status)))["job"]
    assert f"boosting round {trained} of 300" in row

    assert all("<h1>" in each and COLUMN not in each for each in pages)
    assert f"<bdi>{html.escape(COLUMN)}</bdi>" in page
    assert "Stopped early: the validation loss did not improve for 3 boosting rounds." in page
    chart = json.loads(re.search("data-chart='([^']*)'", page)[1])
    assert (chart["x"], chart["best"], chart["rounds"][-1]) == ("Boosting round", best, trained)
    assert f"{trained} / 300" in listing
    assert re.search(rf"{boosting['validation_loss']:.3f} <span[^>]*>[^<]*, pooled<", models_page)
    assert f'<td class="n">{best}</td>' in comparison
    here = job["figures"][0]["here"]
    own = f"{here['auc']:.3f} ± {here['auc_error']:.3f}"
    assert f"<dt>AUC, this member</dt><dd>{own}</dd>" in page
    assert f"score comes from {here['rows']} validation rows." in page
    assert f'{own} <span class="quiet">on {here["rows"]} validation rows' in comparison

    assert (verified.is_trees, verified.model_checked) == (True, True)
    gauges = {metric.name: [sample.value for sample in metric.samples] for metric in _quality(status, job)}
    assert gauges["lepton_boosting_round"] == [trained]
    assert gauges["lepton_boosting_loss"] == [forest.training_loss[best], forest.validation_loss[best]]

    (run,) = server.runs
    assert rounded(server.series(run)) == events
    assert dict(events["pooled/validation/log_loss"]) == pytest.approx(dict(enumerate(forest.validation_loss)), 1e-4)
    assert [step for step, _ in events["result/validation/auc"]] == [best]
    assert run["status"] == "FINISHED"
    assert {"key": "rounds", "value": "300"} in run["params"]


async def test_the_pages_of_an_approver_and_of_a_non_participant(tmp_path, monkeypatch):
    (file := tmp_path / "job.json").write_text(json.dumps(tree_job(rounds=300, patience=3)))
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        Member(m1.folder.root) as client,
    ):
        id_ = (await client.jobs.propose(file)).id
        approval = html.unescape((await browser.open(f"/jobs/{id_}"))[2])
        jobs, elsewhere = m1.up.backend.jobs, {"state": "training", "training_round": 57, "participants": ["m2"]}
        monkeypatch.setattr(m1.up.backend, "jobs", lambda id_: [job | elsewhere for job in jobs(id_)])
        # Pages are cached by their URL.
        page, overview = [html.unescape((await browser.open(f"{path}?again=1"))[2]) for path in (f"/jobs/{id_}", "/")]

    for text in ("Gradient-boosted trees", "at most 300", LEARN_HISTOGRAMS, "Upload and approve"):
        assert text in approval
    assert "Epochs" not in approval
    assert "Only participants see a tree job's progress" in page
    assert "Up to 300 boosting rounds" in overview
