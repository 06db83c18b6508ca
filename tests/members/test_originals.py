"""Budgets and opt-outs of a data set cover the workbook or folder that it was added from."""

import asyncio
import shutil

import pytest
from pyarrow import parquet
from typer.testing import CliRunner

from node.app.consent.datasets.copies import identity_of
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.core.permits import Kind
from node.edge.rpc import OperatorRefusal
from node.testing.cluster import Cluster
from tests.members.test_exports import write_parts
from tests.members.test_opt_out import DESCRIPTION, PERSONS, owner, table
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_web import dashboard
from tests.members.test_web_roles import upload
from tests.members.test_web_studies import confirmed
from tests.tools.sharing import held_vault
from tests.tools.study_cluster import study_cluster
from tests.tools.workbooks import write_sheet


def write_original(path, text):
    if path.suffix == ".xlsx":
        return write_sheet(path, [[cell or None for cell in line.split(",")] for line in text.splitlines()])
    write_parts(text, path, "sex")
    return path


@pytest.mark.parametrize("name", ["rows.xlsx", "parts"])
async def test_a_budget_and_an_opt_out_stop_the_use_of_the_original(tmp_path, name):
    async with study_cluster(1) as net, owner(m1 := net.cluster["m1"]) as member:
        (m1.folder.root / "data").mkdir(exist_ok=True)
        original = write_original(m1.folder.root / "data" / name, table("m1"))
        other = write_original(tmp_path / name, table("m2"))
        shutil.copytree(original.parent, tmp_path / "copied" / "inner")
        await member.data.add(original, "rows", **DESCRIPTION)
        approved = await net.propose()
        await net.approve("m1", f"data/{name}", accept=PERSONS)
        rows = m1.up._gate.rows

        await member.privacy.set_budget("rows", epsilon=8)

        await net.propose(name="second")
        with pytest.raises(OperatorRefusal, match="a copy of m1/rows, which has a privacy budget"):
            await net.approve("m1", f"data/{name}")
        with pytest.raises(LearnerError, match="a copy of m1/rows"):
            await rows.require_no_bypass(tmp_path / "copied", ())
        await rows.require_no_bypass(other, ())
        await rows.require_no_bypass(original, ["m1/rows"])

        excluded = await member.data.exclude("rows", column="id", ids=["003"])

        assert [approved.hex()[:8] in use for use in excluded.stopped] == [True]
        assert net.calls("m1").data._rows.status(Kind.STUDY, approved).reason.endswith("excluded from rows")
        with pytest.raises(OperatorRefusal, match="still has persons who were excluded from rows"):
            await net.approve("m1", f"data/{name}")
        with pytest.raises(LearnerError, match="excluded from rows"):
            await rows.require_no_bypass(tmp_path / "copied", ())
        await rows.require_no_bypass(other, ())
        # A later export still has the person, who is left out as it is added.
        await member.data.add(other, "rows", **DESCRIPTION)
        with pytest.raises(LearnerError, match="excluded from rows"):
            await rows.require_no_bypass(other, ())


async def test_an_opt_out_in_a_hidden_row_stops_the_use_of_the_workbook(tmp_path):
    async with study_cluster(1) as net, owner(m1 := net.cluster["m1"]) as member:
        rows = [[cell or None for cell in line.split(",")] for line in table("m1").splitlines()]
        (m1.folder.root / "data").mkdir(exist_ok=True)
        workbook = write_sheet(m1.folder.root / "data" / "rows.xlsx", rows, hidden=[2, 3])
        later = write_sheet(tmp_path / "later.xlsx", rows[:-1], hidden=[2, 3])
        await member.data.add(workbook, "rows", read_as=["visible-rows"], **DESCRIPTION)
        approved = await net.propose()
        await net.approve("m1", "data/rows.xlsx", read_as=("all-rows",), accept=PERSONS)

        excluded = await member.data.exclude("rows", column="id", ids=["000"])

        assert excluded.rows == 0
        assert [approved.hex()[:8] in use for use in excluded.stopped] == [True]
        await net.propose(name="second")
        with pytest.raises(OperatorRefusal, match="excluded from rows"):
            await net.approve("m1", "data/rows.xlsx")
        await member.data.add(later, "rows", read_as=["visible-rows"], **DESCRIPTION)
        with pytest.raises(LearnerError, match="excluded from rows"):
            await m1.up._gate.rows.require_no_bypass(later, ())


async def test_the_command_line_and_the_dashboard_add_the_chosen_rows_of_a_workbook(tmp_path, monkeypatch):
    path = write_sheet(tmp_path / "Visits 2024.xlsx", [["age"], [40], [41], [42]], hidden=[3])
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, _, browser):
        share_held_keys(monkeypatch, m1)
        options = ["--name", "typed", "--label", "Visits", "--purpose", "tests", "--read-as", "visible-rows", "--yes"]
        words = ["--dir", str(m1.folder.root), "data", "add", str(path), *options]
        token = await upload(browser, "Visits%202024.xlsx", path.read_bytes())
        fields = {"path@": token, "name": "uploaded", "read_as[lines]": "visible-rows\r\n", **DESCRIPTION}

        prompt = await confirmed(browser, "data.add", fields)
        printed = await asyncio.to_thread(CliRunner().invoke, lepton, words)

        assert printed.exit_code == 0, printed.output
        assert all("skipped the hidden rows (1)" in text for text in (prompt, printed.output))
        vault = held_vault(m1)
        for name in ("typed", "uploaded"):
            with vault.open(vault.records.version(name)) as file:
                assert parquet.read_table(file).to_pydict() == {"age": [40, 42]}
            assert identity_of(path) in vault.originals.of_data_set(name)
