"""A member's approval stops on a missing code, and its declaration applies wherever the job's rows are read."""

import html
import json
from pathlib import Path

import pytest

from node.api import DaemonRefused, InvalidArgument, Member
from node.base.findings.acceptance import FindingError
from node.learning.spec.modelfile import open_model
from tests.members.test_web import approve_job, served
from tests.members.test_web_jobs import proposed
from tests.tools.coded_rows import LOGISTIC, TREES, coded_rows, job_of
from tests.tools.sharing import add_rows
from tests.tools.tree_jobs import tree_members

STOP = "weight has 999 in 50 rows.* --missing weight=999.* --real weight=999"


def model_of(job):
    assert job["state"] == "done", job["reason"]
    return open_model(Path(job["model_path"]).read_bytes())


def files_with(text, folder):
    return {path.name for path in folder.rglob("*") if path.is_file() and text in path.read_bytes()}


@pytest.mark.tier("release")
@pytest.mark.parametrize(("recipe", "in_vault"), [(LOGISTIC, False), (TREES, True)], ids=["file", "trees in vault"])
async def test_declared_codes_give_the_model_of_a_clean_file_after_a_restart(tmp_path, recipe, in_vault):
    async with tree_members(tmp_path, 2) as network:
        network.files["m1"].write_text(coded_rows("", label_code=" "))
        network.files["m2"].write_text(coded_rows("", seed=1))
        clean = await network.run(job_of(recipe))
        folder, rows = network.cluster["m1"].folder.root, coded_rows("999", label_code="9")
        (folder / "coded.csv").write_text(rows)
        if in_vault:
            await add_rows(network.cluster, "m1/coded", rows, tmp_path)
        data = {"data_set": "coded"} if in_vault else {"data": "coded.csv"}
        id_ = await network.propose(job_of(recipe))

        with pytest.raises(DaemonRefused, match=STOP):
            await network.clients["m1"].jobs.approve(id_, **data, missing=["ill=9"])
        with pytest.raises(DaemonRefused, match=r"In the whole table.* --missing ill=9 --missing weight=999"):
            await network.clients["m1"].jobs.approve(id_, **data)
        with pytest.raises(DaemonRefused, match="wieght"):
            await network.clients["m1"].jobs.approve(id_, **data, missing=["ill=9", "wieght=999"])
        outcome = await network.clients["m1"].jobs.approve(id_, **data, missing=["ill=9", "weight=999"])
        await network.restart("m1")
        await network.clients["m2"].jobs.approve(id_, "rows.csv")
        coded, m1 = await network.ended(id_), network.clients["m1"]

        assert "your data is read with --missing ill=9 --missing weight=999" in outcome.notes
        assert model_of(coded) == model_of(clean)
        assert coded["rows"] == clean["rows"]
        # A client needs the passphrase to open the vault, and these members have none.
        if not in_vault:
            assert (await m1.models.evaluate(id_)).metrics == (await m1.models.evaluate(clean["id"])).metrics

        continued = await m1.jobs.continue_from(id_)
        await network.cluster.until_height(continued.height)
        outcome = await m1.jobs.approve(continued.id, **data)

        assert "your data is read with --missing ill=9 --missing weight=999, as before" in outcome.notes
        assert (await m1.jobs.get(continued.id))["rows"]["m1"] == clean["rows"]["m1"]
        assert files_with(b"weight=999", folder) == {"permits.sqlite"}
        assert files_with(b"weight=999", network.cluster["m2"].folder.root) == set()


async def test_a_private_job_stops_until_the_value_is_confirmed_and_then_trains(tmp_path):
    columns = [column | {"range": [0, 150]} for column in LOGISTIC["columns"]]
    recipe = LOGISTIC | {
        "columns": columns,
        "reproducible": False,
        "training": LOGISTIC["training"] | {"batch_rows": None},
    }
    async with tree_members(tmp_path, 1) as network:
        network.files["m1"].write_text(coded_rows("999"))
        id_, m1 = await network.propose(job_of(recipe, privacy={"epsilon": 4})), network.clients["m1"]

        with pytest.raises(DaemonRefused, match=STOP):
            await m1.jobs.approve(id_, "rows.csv", real=["age=999"], accept_range=["weight"])
        await m1.jobs.approve(id_, "rows.csv", real=["weight=999"])

        assert (await network.ended(id_))["state"] == "done"


@pytest.mark.tier("release")
async def test_all_codes_of_a_wide_table_are_listed(tmp_path):
    names, rows = [f"answer_to_question_{number}" for number in range(200)], coded_rows("999").splitlines()[1:]
    lines = [[*names, "ill"], *([row.split(",")[0]] * len(names) + [row[-1]] for row in rows)]
    async with tree_members(tmp_path, 1) as network:
        network.files["m1"].write_text("\n".join(map(",".join, lines)))
        id_ = await network.propose(job_of(TREES | {"columns": [{"kind": "numeric", "name": name} for name in names]}))

        with pytest.raises(DaemonRefused, match=r"--real answer_to_question_199=999$"):
            await network.approve(id_)


@pytest.mark.tier("release")
async def test_a_dry_run_warns_and_takes_the_same_options(tmp_path):
    for name, code in (("clean.csv", ""), ("coded.csv", "999")):
        (tmp_path / name).write_text(coded_rows(code))
    (job := tmp_path / "job.json").write_text(json.dumps(job_of(LOGISTIC)))
    async with Member(tmp_path / "member") as member:
        clean = (await member.jobs.try_out(job, tmp_path / "clean.csv")).trial
        with pytest.raises(FindingError, match=r"would stop.*--missing weight=999"):
            await member.jobs.try_out(job, tmp_path / "coded.csv")
        coded = (await member.jobs.try_out(job, tmp_path / "coded.csv", real=["weight=999"])).trial
        declared = (await member.jobs.try_out(job, tmp_path / "coded.csv", missing=["weight=999"])).trial

        (tmp_path / "program.py").write_text("def load_data(path, config): ...\ndef build_model(config): ...\n")
        job.write_text(
            json.dumps(job_of(LOGISTIC | {"columns": [], "model": {"kind": "program", "file": "program.py"}}))
        )
        with pytest.raises(InvalidArgument, match="cannot apply --missing weight=999"):
            await member.jobs.try_out(job, tmp_path / "coded.csv", missing=["weight=999"])

    assert not any("would stop" in note for note in declared.notes)
    assert declared.held_out == clean.held_out != coded.held_out


@pytest.mark.tier("release")
async def test_the_dashboard_shows_the_code_and_takes_declarations():
    async with served() as (member, _, browser):
        (member.folder.root / "data").mkdir()
        (member.folder.root / "data" / "rows.csv").write_text(coded_rows("999", label_code="9"))
        job = await proposed(member, **LOGISTIC)
        loader = await proposed(member, columns=[], model={"kind": "program", "source": "pass"})
        form = {"job": job, "data": "data/rows.csv", "missing[lines]": "ill=9"}

        assert 'name="missing[lines]"' in (await browser.open(f"/jobs/{job}"))[2]
        assert 'name="missing[lines]"' not in (await browser.open(f"/jobs/{loader}"))[2]
        assert "cannot apply --missing ill=9" in (await approve_job(browser, form | {"job": loader}))[2]
        status, _, page = await approve_job(browser, form)
        assert (status, "weight has 999 in 50 rows" in page) == (422, True)
        status, _, page = await approve_job(browser, form | {"missing[lines]": "ill=9\r\n\r\n weight=999"})
        assert status == 200
        for column, code in (("ill", 9), ("weight", 999)):
            assert f"In column {column}, {code} means that the value is missing" in html.unescape(page)
