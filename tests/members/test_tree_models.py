"""A member uses the model of a tree job through the client and the commands."""

import asyncio

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.cli.main import lepton
from tests.tools.tree_jobs import tree_job, tree_members


async def test_a_tree_job_has_one_model_that_every_command_accepts(tmp_path):
    async with tree_members(tmp_path, members=2) as network:
        models, rows = network.clients["m1"].models, network.files["m1"]

        async def run(line):
            words = ["--dir", str(rows.parent), *line.split()]
            done = await asyncio.to_thread(CliRunner().invoke, lepton, words, env={"COLUMNS": "160"})
            assert done.exit_code == 0, done.exception
            return " ".join(done.output.replace("│", " ").split())

        id_ = await network.propose(tree_job(rounds=3))
        with pytest.raises(InvalidArgument, match="only when their job is done"):
            await models.show(id_)
        await network.approve(id_)
        job = await network.ended(id_)

        with pytest.raises(InvalidArgument, match=f"keeps only its final model; use {id_[:8]} instead"):
            await models.predict(f"{id_[:8]}/2", rows)
        assert (await models.show(id_)).trees.importances[0].feature == "x"
        assert len((await models.predict(id_, rows)).answers) == 400
        assert (await models.evaluate(id_)).headline.value == pytest.approx(job["figures"][0]["here"]["auc"])
        assert "final (result)" in await run(f"model list {id_}")
        assert "done final" in await run("model list")
        assert "3 from 3 boosting rounds" in await run(f"model show {id_}")
        comparison = await run(f"job compare {id_} {id_}")
        assert "training rounds 3 of 3 3 of 3 final model from round 3 3" in comparison
        assert "(validation)" in comparison

        with pytest.raises(InvalidArgument, match="for trees"):
            await models.finetune(id_, learning_rate=2)
        assert "local-only" in await run(f"model finetune {id_} --rounds 2 --out {tmp_path}/own.safetensors")
        assert (await models.show(tmp_path / "own.safetensors")).preparation["fine_tuned_from"] == job["model"]
