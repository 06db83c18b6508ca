"""An agreement's statement follows fetched rows through a join into a model, and that model into a later job."""

import asyncio
import hashlib
import json
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.cli.main import lepton
from node.ledger.contracts import access, agreements
from node.ledger.contracts.training import JobTerms
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_studies import write_genesis
from tests.tools.sharing import PURPOSE, add_rows, fetched, say, use_held_keys
from tests.tools.tree_jobs import HEADER, tree_job, tree_members, tree_rows

TRAIN = agreements.Operation.TRAIN


async def test_statement_names_who_got_a_model_of_joined_rows(tmp_path):
    lines = [line.partition(",") for line in (HEADER + tree_rows(7, 300)).splitlines()]
    rows = list(zip(["id", *(f"p{at}" for at in range(300))], lines, strict=True))
    async with tree_members(tmp_path, members=3, rows=200) as network:
        cluster, bank = network.cluster, network.clients["m1"]
        write_genesis(cluster)
        use_held_keys(bank, cluster["m1"])
        await add_rows(cluster, "m2/claims", "".join(f"{id_},{x}\n" for id_, (x, _, _) in rows), tmp_path)
        await add_rows(cluster, "m1/loans", "".join(f"{id_},{rest}\n" for id_, (_, _, rest) in rows), tmp_path)
        expires_ms = time.time_ns() // 10**6 + 10**9
        terms = agreements.Terms("Scoring", ("m1", "m2"), ("m2/claims",), (PURPOSE,), (TRAIN,), expires_ms, "")
        agreement = await say(cluster, "m2", "agreements", "draft", terms)
        await say(cluster, "m1", "agreements", "sign", agreements.Sign(agreement))
        grant = await say(cluster, "m1", "access", "request", access.Ask("m2/claims", PURPOSE, TRAIN, agreement, ""))
        await say(cluster, "m2", "access", "grant", access.Grant(grant))
        await fetched(cluster["m1"], "m2/claims")
        with pytest.warns(UserWarning, match="has another member.s rows"):
            await bank.data.join("loans", "m2/claims", on="id", name="joined", purpose=PURPOSE)
        job = await network.propose(tree_job(rounds=2, held_out=False, participants=["m1", "m2"]))
        await bank.jobs.approve(job, data_set="joined")
        await network.clients["m2"].jobs.approve(job, network.files["m2"])
        path = Path((await network.ended(job))["model_path"])
        model = hashlib.sha256(await asyncio.to_thread(path.read_bytes)).hexdigest()
        # The outsider's job declares none of the agreement's data.
        recipe = json.dumps({"start": {"sha256": model, "values": 1}}).encode()
        later = await say(cluster, "m3", "training", "propose", JobTerms("later", PURPOSE, ("m3",), 1, 1, recipe))

        statement = await bank.ledger.statement(agreement.hex()[:8])

        trained, continued = statement["uses"]
        assert trained["inputs"] == [
            {"org": "m1", "data": "m2/claims", "version": 1, "grant": grant.hex(), "is_under_agreement": True}
        ]
        assert trained["model"] == model
        assert [(each["org"], each["rows"], each["model"]) for each in trained["participants"]] == [
            ("m1", 300, "confirmed"),
            ("m2", 200, "confirmed"),
        ]
        assert (continued["id"], continued["model_from"], continued["outsiders"]) == (later.hex(), job, ["m3"])
        with pytest.raises(InvalidArgument, match="no agreement begins"):
            await bank.ledger.statement(job)

        async with dashboard(cluster) as (member, login, _):
            browser = await signed_in(member, login, "viewer", roles=["viewer"])
            _, _, text = await browser.open(f"/history/audit/file?agreement={agreement.hex()}")
        command = ["verify", str(file := tmp_path / "s.json"), "--genesis", str(cluster["m1"].folder.genesis)]
        for content, code in ((text, 0), (text.replace('"rows": 300', '"rows": 30'), 1)):
            file.write_text(content)
            assert (await asyncio.to_thread(CliRunner().invoke, lepton, command)).exit_code == code
