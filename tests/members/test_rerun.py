"""Repeating a study's queries in its next version."""

import csv
import hashlib
import json

import numpy as np
import pytest

from node.api import DaemonRefused, InvalidArgument, Member
from node.api.remote import RemoteMember
from node.app.documents.result_page import verify_page
from node.app.folder.users import Users
from node.edge.storage import read_genesis
from tests.members.test_private_clients import private_study, spent_percent
from tests.members.test_remote import server
from tests.tools.remote_user import command, token_of, use_laptop

pytestmark = pytest.mark.tier("release")

STUDY = """
name = "wards"
purpose = "research"
expires = "2099-01-01"
disclosure = "exact"
quota = 5

[columns]
age = {}
weight = {}
ward = { levels = ["a", "b"] }

[cohorts.all]
"""


async def add_extract(local, path, rows):
    """Returns the least-squares fit of the weight on the age."""
    random = np.random.default_rng(rows)
    age = random.integers(20, 90, rows)
    weight = np.round(60 + 0.2 * age + random.normal(0, 5, rows), 1)
    lines = (f"{age[at]},{weight[at]},{'ab'[at % 2]}\n" for at in range(rows))
    path.write_text("age,weight,ward\n" + "".join(lines))
    await local.data.add(path, "patients", label="Patients", purpose="research")
    return np.polyfit(age, weight, 1)[::-1]


async def approve(local, study):
    await local.studies.approve(study, data_set="patients", accept_exact=True)


async def test_a_remote_analyst_repeats_last_months_queries_on_the_new_rows(monkeypatch, tmp_path):
    laptop = use_laptop(monkeypatch, tmp_path / "laptop")
    async with server() as (member, url, local):
        await add_extract(local, tmp_path / "january.csv", 100)
        (file := tmp_path / "study.toml").write_text(STUDY)
        first = (await local.studies.propose(file)).id
        await approve(local, first)
        login = {"LEPTON_REMOTE": url, "LEPTON_TOKEN": token_of(member, "ana", "analyst")}
        Users(member.folder).assign("ana", "study", first)
        for _ in range(2):
            await local.stats.glm("weight ~ age")
        await local.stats.count(where=["age >= 50"])
        await local.stats.crosstab("ward", "site")
        with pytest.raises(InvalidArgument, match="no earlier version"):
            await local.stats.rerun()

        expected = await add_extract(local, tmp_path / "february.csv", 150)
        file.write_text(STUDY.replace('ward = { levels = ["a", "b"] }', ""))
        second = (await local.studies.amend(file=file)).id
        with pytest.raises(InvalidArgument, match=f"study {second[:8]} is waiting for m1"):
            await local.stats.rerun(first)
        await approve(local, second)
        output = await command("study", "rerun", "--out", "february", fails=True, **login)

        assert "crosstab ward site failed" in output
        assert "1 of the 3 queries failed" in output
        fit = "glm-weight-age-" + hashlib.sha256(b"glm 'weight ~ age'").hexdigest()[:6]
        names = {fit, "count-where-age-50-" + hashlib.sha256(b"count --where 'age >= 50'").hexdigest()[:6]}
        assert {path.name for path in (laptop / "february").iterdir()} == {
            name + suffix for name in names for suffix in (".html", ".csv")
        }
        page = verify_page(laptop / "february" / f"{fit}.html", read_genesis(member.folder.genesis))
        assert [term["estimate"] for term in page.result["terms"]] == pytest.approx(expected, rel=1e-6)
        with (laptop / "february" / f"{fit}.csv").open(encoding="utf-8-sig") as table:
            assert len(list(csv.reader(table))) == 3

        with pytest.raises(InvalidArgument, match="is not empty"):
            await local.stats.rerun(out=laptop / "february")
        again = await local.stats.rerun(first[:8], out=tmp_path / "again", formats=["json"])
        assert json.loads(again[0].files[0].read_text())["terms"] == page.result["terms"]
        assert (await local.studies.get())["used"] == 4

        file.write_text(STUDY.replace("quota = 5", "quota = 1"))
        await approve(local, (await local.studies.amend(file=file)).id)
        with pytest.raises(InvalidArgument, match="takes 2 queries, but the quota"):
            await local.stats.rerun()
        with pytest.raises(InvalidArgument, match="takes 3 queries, but the quota"):
            await local.stats.rerun(previous=first[:8])
        await add_extract(local, tmp_path / "march.csv", 160)
        file.write_text(STUDY)
        last = (await local.studies.amend(file=file)).id
        await local.studies.approve(last)
        (warning,) = (await local.stats.repetitions())["warnings"]
        assert "registered a newer version" in warning
        with pytest.raises(DaemonRefused, match=f"its id is {last[:8]}"):
            await local.studies.approve(first)
        assert f"study show {last[:8]}" in await command("study", "show", first, **login)


async def test_a_private_study_shows_the_cost_first_and_spends_nothing_unless_it_covers_all(tmp_path):
    questions = []

    def decline(question):
        questions.append(question)
        raise InvalidArgument("declined")

    async with private_study(tmp_path) as (cluster, local, url, _):
        await local.stats.count(spend="10%")
        await local.stats.histogram("age", spend="25%")
        await local.studies.approve((await local.studies.amend()).id)
        await local.stats.histogram("age", spend="1%")

        async with Member(cluster["m1"].folder.root, confirm=decline) as cautious:
            with pytest.raises(InvalidArgument, match="declined"):
                await cautious.stats.rerun()
        assert questions[0].words.startswith("Spend 35% of the budget")
        assert questions[0].notes == (
            "10%: count",
            "25%: histogram age",
            "64% of the budget remains now, and 29% afterwards.",
        )
        assert await spent_percent(local) == 36

        token = token_of(cluster["m1"], "ana", "admin")
        output = await command(
            "--remote", url, "study", "rerun", "--out", tmp_path / "new", "--yes", LEPTON_TOKEN=token
        )
        assert "They cost 35% of the budget, of which 29% remains." in output
        async with RemoteMember(url, token=token) as remote:
            with pytest.warns(UserWarning, match="These results are not new"):
                again = await remote.stats.rerun()
        assert [each.is_reused for each in again] == [True, True]
        assert await spent_percent(local) == 71

        await local.studies.approve((await local.studies.amend()).id)
        with pytest.raises(InvalidArgument, match="needs 36% of the budget, but 29% remains, so nothing was spent"):
            await local.stats.rerun()
