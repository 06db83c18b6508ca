"""The scores of a predicted file and of different kinds of models, and the choice of data for an approval."""

import asyncio
import re

import pytest
from sklearn.metrics import roc_auc_score
from typer.testing import CliRunner

from node.api import Member
from node.cli.main import lepton
from node.web.i18n import COOKIE
from tests.members.test_web import dashboard
from tests.members.test_web_files import english, words
from tests.members.test_web_job_states import LOGISTIC
from tests.members.test_web_modelling import OWN, job_file, member_with_rows, trained
from tests.members.test_web_roles import upload
from tests.tools.sharing import add_rows
from tests.tools.tree_jobs import tree_job, tree_members

pytestmark = pytest.mark.tier("release")


async def test_a_file_with_the_label_gets_the_scores_of_the_command(tmp_path):
    (file := tmp_path / "own.csv").write_text(OWN)
    async with member_with_rows(tmp_path) as (cluster, _, _, ann), Member(cluster["m1"].folder.root) as client:
        job = await trained(cluster, job_file(tmp_path))

        async def predict(rows):
            fields = {"model": job, "upload@": await upload(ann, "a.csv", rows)}
            status, _, page = await ann.open("/do/models.predict_here", fields)
            assert status == 200
            return page

        labelled, unlabelled = await predict(OWN), await predict("age\n30\n70\n")
        misspelled = await predict(OWN.replace(",1\n", ",perhaps\n"))
        ann.cookies[COOKIE] = "zh"
        chinese = await predict(OWN)
        command = ["--dir", str(cluster["m1"].folder.root), "model", "evaluate", job, "--data", str(file)]
        printed = (await asyncio.to_thread(CliRunner().invoke, lepton, command)).output
        risks = (await client.models.predict(job, file)).answers

    verdict = re.search("<p>(AUC on .*?)</p>", labelled)[1]
    labels = [int(line[-1]) for line in OWN.splitlines()[1:]]
    assert verdict in " ".join(printed.split())
    assert verdict.startswith(f"AUC on 300 rows: {roc_auc_score(labels, risks):.3f} ±")
    assert 'id="scores"' not in unlabelled
    assert "could not be scored" in misspelled
    assert "300 predictions" in misspelled
    assert ("对数损失" in chinese, english(chinese)) == (True, [])


async def test_an_approval_preselects_only_a_data_set_that_fits(tmp_path):
    async with member_with_rows(tmp_path) as (cluster, _, admin, ann), Member(cluster["m1"].folder.root) as client:
        await add_rows(cluster, "m1/labs", "age,ldl\n50,3\n60,4\n", tmp_path)
        fitting = (await client.jobs.propose(job_file(tmp_path))).id
        unfitting = (await client.jobs.propose(job_file(tmp_path, label="died"))).id

        pages = [(await admin.open(f"/jobs/{job}"))[2] for job in (fitting, unfitting)]
        of_analyst = words((await ann.open(f"/jobs/{fitting}"))[2])

    lists = [re.search('<select name="data_set".*?</select>', page)[0] for page in pages]
    assert re.findall(r'value="([^"]*)" selected', lists[0]) == ["m1/patients"]
    assert re.findall(r'<option value="([^"]*)">', lists[1]) == ["", "m1/labs", "m1/patients"]
    assert "An approver or admin of your organisation can refuse" in of_analyst
    assert re.findall("Refuse the job|you choose", of_analyst) == []


async def test_trees_and_a_logistic_model_share_a_score(tmp_path):
    async with tree_members(tmp_path, 2) as network, dashboard(network.cluster) as (_, _, browser):
        linear = await network.run({"name": "Late", "purpose": "tests", "rounds": 2, "recipe": LOGISTIC})
        trees = await network.run(tree_job(rounds=3))

        overview, models = [(await browser.open(page))[2] for page in ("/", "/jobs/models")]
        pages = [(await browser.open(f"/jobs/{job['id']}"))[2] for job in (linear, trees)]

    own = [re.search("<dt>AUC, this member</dt><dd>(.*?)</dd>", page)[1] for page in pages]
    assert sorted(re.findall("AUC, this member</span> <strong>(.*?)</strong>", overview)) == sorted(own)
    assert re.findall(r'<td class="n wide">(.*?)</td>', models) == ["3", str(linear["model_round"])]
