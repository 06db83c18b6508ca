"""What the reader finds in a table stops every command that reads it, before anything is written."""

import asyncio
import re
from contextlib import asynccontextmanager

import pytest
from pyarrow import csv, parquet
from typer.testing import CliRunner

from node.base.errors import ExplainedError
from node.base.messages import has_code
from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_privacy_budgets import ROWS, job_of, propose
from tests.tools.sharing import add_rows, held_vault
from tests.tools.workbooks import write_sheet
from tests.unit.api.test_thresholds import train

COMMANDS = (
    "data add {file} --name added --label Added --purpose tests --yes",
    "data check {table} --schema schema.toml",
    "data convert {table} --out out.csv",
    "schema new {table} --out out.toml",
    "job new {table} --label late --out out.toml",
    "job check job.toml --data {table}",
    "simulate job.toml --data {file} --sites 2 --rounds 1",
    "study new {table} --out out.toml",
    "stats table1 late --data {table}",
    "model predict --model model.safetensors --data {table} --out out.csv",
    "model evaluate --model model.safetensors --data {table}",
    "model features --model model.safetensors --data {table} --out out.parquet",
    "job approve {job} {choice} --yes",
    "study approve {study} {choice} --yes",
)


class Desk:
    """Runs commands in a member's folder, which has a table, a model, and proposals that fit both."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.root = cluster["m1"].folder.root
        self.proposals = {}

    async def run(self, line):
        return await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(self.root), *line.split()])

    async def prepare(self, member):
        train(self.root, "binary")
        for kind, options in (("schema", ""), ("job", "--label late"), ("study", "")):
            drafted = await self.run(f"{kind} new rows.csv {options} --out {kind}.toml")
            assert drafted.exit_code == 0, drafted.exception
            file = self.root / f"{kind}.toml"
            file.write_text(re.sub("(?m)^purpose = .*", 'purpose = "tests"', file.read_text()))
        self.proposals["job"] = (await member.jobs.propose("job.toml")).id
        self.proposals["study"] = (await member.studies.propose("study.toml")).id

    async def unstopped(self, commands, remedy, **fields):
        """The commands whose error doesn't offer the remedy, with their outcomes."""
        outcomes = {}
        for command in commands:
            result = await self.run(command.format(**self.proposals, **fields))
            is_stopped = isinstance(result.exception, ExplainedError)
            if not is_stopped or remedy not in {each.value for each in result.exception.message.remedies}:
                outcomes[command] = repr(result.exception)
            for written in self.root.glob("out.*"):
                outcomes[command] = f"wrote {written.name}"
                written.unlink()
        return outcomes


@asynccontextmanager
async def opened_desk(monkeypatch):
    async with Cluster(2, network="memory") as cluster, owner(cluster["m1"]) as member:
        share_held_keys(monkeypatch, cluster["m1"])
        desk = Desk(cluster)
        with monkeypatch.context() as patch:
            patch.chdir(desk.root)
            await desk.prepare(member)
            yield desk, member


@pytest.mark.tier("release")
async def test_every_command_stops_for_a_finding_of_the_reader(monkeypatch):
    async with opened_desk(monkeypatch) as (desk, _):
        table = csv.read_csv("rows.csv")
        rows = [list(row.values()) for row in table.to_pylist()]
        write_sheet(desk.root / "rows.xlsx", [table.column_names, *rows], hidden=range(2, 12))
        (desk.root / "delta/_delta_log").mkdir(parents=True)
        parquet.write_table(table, "delta/0.parquet")

        for file, remedy in (("rows.xlsx", "visible-rows"), ("delta/0.parquet", "versioned-table-part")):
            assert await desk.unstopped(COMMANDS, remedy, file=file, table=file, choice=f"--data {file}") == {}

        assert not held_vault(desk.cluster["m1"]).records.names()
        for command in COMMANDS:
            line = command.format(**desk.proposals, file=file, table=file, choice=f"--data {file}")
            result = await desk.run(f"{line} --accept versioned-table-part")
            assert result.exit_code == 0, (line, result.exception)
            for written in desk.root.glob("out.*"):
                written.unlink()


@pytest.mark.tier("release")
async def test_every_command_stops_for_an_outdated_join(monkeypatch, tmp_path):
    async with opened_desk(monkeypatch) as (desk, member):
        header, *lines = (desk.root / "rows.csv").read_text().splitlines()
        rows = f"person,{header}\n" + "".join(f"p{at},{line}\n" for at, line in enumerate(lines))
        await add_rows(desk.cluster, "m1/persons", rows, tmp_path)
        await add_rows(desk.cluster, "m1/cards", "person,card\np0,5\n", tmp_path)
        await member.data.join("persons", "cards", on="person", how="left", name="joined", purpose="tests")
        await add_rows(desk.cluster, "m1/cards", "person,card\np0,6\n", tmp_path)
        commands = [command for command in COMMANDS if "{file}" not in command]
        commands += ["data extract joined --to out.d", "data join joined cards --on person --name again --yes"]
        commands += ["data convert joined --name converted --yes"]

        assert await desk.unstopped(commands, "join-outdated", table="joined", choice="--dataset joined") == {}

        assert (await member.data.extract("joined", tmp_path / "named", version=1)).version == 1


async def test_hidden_rows_are_stored_only_by_choice(tmp_path):
    sheet = [["patient", "age"], *([f"P{at}", 30 + at] for at in range(8))]
    file = write_sheet(tmp_path / "rows.xlsx", sheet, hidden=range(2, 4))
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"]) as member:
        with pytest.raises(ExplainedError, match="hides 2 of its rows"):
            await member.data.add(file, "rows", label="Rows", purpose="tests")
        assert not held_vault(cluster["m1"]).records.names()

        for choice, first in (("visible-rows", 2), ("all-rows", 0)):
            await member.data.add(file, "rows", label="Rows", purpose="tests", read_as=[choice])
            (stored,) = (await member.data.extract("rows", tmp_path / choice)).files
            assert parquet.read_table(stored)["patient"].to_pylist() == [f"P{at}" for at in range(first, 8)]


async def test_a_hidden_row_does_not_stop_the_approval_of_a_private_job():
    async with Cluster(2, network="memory") as cluster, owner(cluster["m1"]) as member:
        sheet = [line.split(",") for line in ROWS.splitlines()]
        write_sheet(cluster["m1"].folder.root / "rows.xlsx", sheet, hidden=range(2, 5))
        job = await propose(cluster, epsilon=4)

        outcome = await member.jobs.approve(job, "rows.xlsx")

        assert [note.fields["count"] for note in outcome.notes if has_code(note, "hidden-rows-skipped")] == ["3"]
        assert job_of(cluster, job).approvals[0].rows == len(sheet) - 1 - 3
