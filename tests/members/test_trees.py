"""Whole members approve and run tree jobs with real workers, or refuse them."""

import json
from collections import Counter
from pathlib import Path

import pytest

from node.api import DaemonRefused
from node.api.reviews.job import job_review
from node.base.codec import encode
from node.learning.spec.modelfile import open_forest, open_model
from node.ledger.contracts.training import Aggregation, JobTerms, exact_options
from tests.tools.merchants import write_merchants
from tests.tools.proposals import proposal
from tests.tools.sharing import add_rows
from tests.tools.tree_jobs import trained_locally, tree_job, tree_members, tree_recipe

MASKED = exact_options(3).aggregation
RECIPE = tree_recipe(n_estimators=4)
MODIFIED = [
    ("need an exact job", RECIPE, 100, MASKED, {}),
    ("need an exact job", RECIPE, 100, Aggregation(), {}),
    ("allow only 3", RECIPE, 3, MASKED, {"exact": True}),
    ("privacy settings", {**RECIPE, "privacy": {"epsilon": 1}}, 100, MASKED, {"exact": True}),
    ("claims differential privacy", RECIPE, 100, MASKED, {"privacy_cost": 1_000}),
]


async def test_members_refuse_tree_jobs_from_a_modified_client(tmp_path):
    async with tree_members(tmp_path) as network:
        for message, recipe, rounds, aggregation, options in MODIFIED:
            terms = JobTerms("trees", "tests", (), rounds, 3, json.dumps(recipe).encode())
            method, payload = proposal(terms, aggregation, **options)
            record = await network.cluster["m1"].submit("training", method, encode(payload))
            await network.cluster.until_height(record.height)

            with pytest.raises(DaemonRefused, match=message):
                await network.clients["m2"].jobs.approve(record.receipt.transaction.hex(), network.files["m2"])


async def test_an_operator_can_refuse_all_trees(tmp_path):
    async with tree_members(tmp_path, 1, settings={"egress": {"allow_trees": False}}) as network:
        id_ = await network.propose(tree_job())

        with pytest.raises(DaemonRefused, match=r"egress\.allow_trees is false"):
            await network.approve(id_)


async def test_data_with_a_privacy_budget_cannot_train_trees(tmp_path):
    async with tree_members(tmp_path, 1) as network:
        client, file = network.clients["m1"], network.files["m1"]
        await add_rows(network.cluster, "m1/rows", file.read_text(), tmp_path)
        await client.privacy.set_budget("rows", epsilon=8)
        id_ = await network.propose(tree_job())

        with pytest.raises(DaemonRefused, match="trees cannot be trained with differential privacy"):
            await client.jobs.approve(id_, data_set="rows")
        with pytest.raises(DaemonRefused, match="a copy of m1/rows, which has a privacy budget"):
            await client.jobs.approve(id_, file)


async def test_members_share_the_categories_and_keep_the_constraints(tmp_path):
    columns = [{"kind": "categorical", "name": "merchant", "categories": [], "open": True}, RECIPE["columns"][0]]
    recipe = tree_recipe(version=2, monotone_constraints={"x": -1}) | {"label": "fraud", "columns": columns}
    async with tree_members(tmp_path) as network:
        for org, file in network.files.items():
            header, *lines = write_merchants(tmp_path, org, [20] * 100).read_text().splitlines()
            rows = (f"{line},{2 + at % 7 - int(line[-1])},1\n{org}-unused,1,0,0\n" for at, line in enumerate(lines))
            file.write_text(f"{header},x,w\n{''.join(rows)}")

        id_ = await network.propose(tree_job(rounds=3, recipe=recipe | {"weight": "w"}))
        review = job_review(await network.clients["m2"].jobs.get(id_))
        await network.approve(id_)
        job = await network.ended(id_)

        model = Path(job["model_path"]).read_bytes()  # noqa: ASYNC240
        assert open_model(model)[1] == trained_locally(model, list(network.files.values()))
    assert Counter(name[:2] for name in open_forest(model)[1].features[0].categories) == dict.fromkeys(job["rows"], 85)
    assert b"unused" not in model
    shown = " ".join(text for _, text in review.details)
    assert "the probability that fraud is 1 never rises with higher x" in shown
    assert "up to 255 per column" in shown
    assert "Your row count omits the rows with weight 0" in shown


@pytest.mark.tier("release")
async def test_a_job_and_its_continuation_run_in_one_process_despite_several_workers(tmp_path):
    async with tree_members(tmp_path, 2, settings={"learning": {"workers": 2}}) as network:
        first = await network.run(tree_job(rounds=3, held_out=False))
        outcome = await network.clients["m1"].jobs.continue_from(first["id"], rounds=2)
        await network.cluster.until_height(outcome.height)
        await network.approve(outcome.transaction.hex())
        second = await network.ended(outcome.transaction.hex())

        start, model = (Path(job["model_path"]).read_bytes() for job in (first, second))  # noqa: ASYNC240
        assert open_model(model)[1] == trained_locally(model, list(network.files.values()), start)
