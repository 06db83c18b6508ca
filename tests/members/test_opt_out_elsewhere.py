"""Excluded ids in a member's other data sets."""

import asyncio
import csv
import html
import io
import json
import re

import pytest
from typer.testing import CliRunner

from node.app.folder.audit_trail import AuditTrail
from node.base.errors import ExplainedError
from node.base.findings.acceptance import FindingError
from node.base.messages import has_code
from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.members.test_opt_out import DESCRIPTION, owner
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_studies import confirmed
from tests.tools.sharing import add_rows, held_vault


def table(*ids, column="id", other="age"):
    return f"{column},{other}\n" + "".join(f"{id_},50\n" for id_ in ids)


def ids_in(member, name):
    vault = held_vault(member)
    with vault.inspect(vault.records.version(name)) as file:
        return [row[0] for row in csv.reader(io.StringIO(file.read().decode())) if row][1:]


def share_held_keys(monkeypatch, member):
    """Let the clients that a command or the dashboard creates open the vault of an in-process member."""
    monkeypatch.setattr("node.app.folder.vaults.open_vault", lambda *_: held_vault(member))
    monkeypatch.setattr("node.api.session.member_passphrase", lambda *_: "")


def fields_of(notes, code):
    return [note.fields for note in notes if has_code(note, code)]


async def test_other_data_sets_with_the_ids_are_paused_and_keep_their_rows(tmp_path):
    notes, before_question = [], []
    async with (
        Cluster(1, network="memory") as cluster,
        owner(m1 := cluster["m1"], say=notes.append, confirm=lambda _: before_question.extend(notes)) as member,
    ):
        for name, rows in (
            ("patients", table(7, 8, 9)),
            ("labs", table("007", "007", "008", "001", column="ID")),
            ("earlier", table(1, 8)),
            ("earlier", table(1, 2)),
            ("staff", table(1, 2, other="grade")),
            ("rooms", table(7, 8, column="room")),
            ("rounded", table("1.23457E+11", "x")),
        ):
            await add_rows(cluster, f"m1/{name}", rows, tmp_path)

        result = await member.data.exclude("patients", column="id", ids=[7, 8])

        paused = ["earlier", "labs", "rounded"]
        assert (list(result.elsewhere), result.also, held_vault(m1).pauses.names()) == (paused, {}, paused)
        assert [one["cause"].partition(" of these")[0][:18] for one in fields_of(before_question, "ids-elsewhere")] == [
            "has 1 id",
            "has 2 ids",
            "cannot be searched",
        ]
        await member.data.resume("labs")
        assert (ids_in(m1, "patients"), len(ids_in(m1, "labs"))) == (["9"], 4)


async def test_also_covers_the_picked_data_sets_after_one_question(tmp_path):
    notes, questions = [], []
    async with (
        Cluster(1, network="memory") as cluster,
        owner(m1 := cluster["m1"], say=notes.append, confirm=questions.append) as member,
    ):
        tables = {"patients": table(7, 8), "copy": table(7, 8), "labs": table(7, 7, 1), "staff": table(7, 2)}
        for name, rows in (*tables.items(), ("rooms", table(7, column="room"))):
            await add_rows(cluster, f"m1/{name}", rows, tmp_path)
        for wrong, problem in (("rooms", "has no column id"), ("lab", "no data set 'lab'")):
            with pytest.raises(ExplainedError, match=problem):
                await member.data.exclude("patients", column="id", ids=[7], also=["labs", wrong])
        assert (questions, held_vault(m1).exclusions.all()) == ([], {})

        result = await member.data.exclude("patients", column="id", ids=[7], also=["m1/labs", "copy", "patients"])

        (question,) = questions
        assert re.findall(r"from (\w+), which removes (\d)", question.words) == [
            ("patients", "1"),
            ("labs", "2"),
            ("copy", "1"),
        ]
        assert {name: ids_in(m1, name) for name in tables} == {
            "patients": ["8"],
            "copy": ["8"],
            "labs": ["1"],
            "staff": ["7", "2"],
        }
        assert ([one.outcome.accepted for one in result.also.values()], result.elsewhere) == ([True, True], ("staff",))
        assert not [note for note in notes if "has a copy" in note]
        assert (await member.data.exclude("patients", column="id", ids=[7])).elsewhere == ("staff",)


async def test_the_command_reports_each_data_set(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]):
        share_held_keys(monkeypatch, m1)
        for name in ("patients", "labs", "staff"):
            await add_rows(cluster, f"m1/{name}", table(7, 8, name), tmp_path)

        async def exclude(id_, *options):
            (ids := tmp_path / "ids.txt").write_text(id_)
            words = ["--dir", m1.folder.root, "data", "exclude", "patients", "--column", "id", "--ids", ids]
            done = await asyncio.to_thread(CliRunner().invoke, lepton, [*map(str, words), *options, "--yes"])
            assert done.exit_code == 0, repr(done.exception)
            return done

        text = await exclude("7", "--also", "labs")
        printed = (await exclude("8", "--also", "labs", "--json")).stdout
        # The in-process member logs to the same stream.
        result = json.loads(re.search(r"(?ms)^\{$.*?^\}", printed)[0])

        assert ("Version 2 of labs" in text.stdout, "--also staff" in text.stderr) == (True, True)
        assert (result["version"], result["also"]["labs"]["rows"], result["elsewhere"]) == (3, 1, ["staff"])
        assert result["also"]["labs"]["transaction"] not in (None, result["transaction"])


async def test_adding_data_stops_at_ids_that_another_data_set_excludes(tmp_path):
    file = tmp_path / "new.csv"
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:

        async def add(name, rows, **options):
            file.write_text(rows)
            await member.data.add(file, name, **DESCRIPTION, **options)

        await add("patients", table(7, 8, 9))
        await member.data.exclude("patients", column="id", ids=[7, 8])

        with pytest.raises(FindingError, match="column id has 1 id that patients excludes: '7'"):
            await add("labs", table(1, "007"))
        assert held_vault(m1).records.versions("labs") == []

        await add("labs", table(1, "007"), accept=["ids-excluded-elsewhere:id"])
        assert ids_in(m1, "labs") == ["1", "007"]

        # None of these stops: the column has another name, or the data set excludes the id itself.
        await add("rooms", table(7, column="room"))
        await add("patients", table(7, 9, 10))
        await member.data.exclude("labs", column="id", ids=[7])
        await add("labs", table(1, 2, "007"))
        assert ids_in(m1, "labs") == ["1", "2"]


async def test_only_an_admin_excludes_in_the_dashboard_and_the_trail_has_no_id(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        share_held_keys(monkeypatch, m1)
        for name in ("patients", "labs", "staff"):
            await add_rows(cluster, f"m1/{name}", table("jane-doe", name), tmp_path)
        admin, approver = [await signed_in(m1, login, role, roles=[role]) for role in ("admin", "approver")]
        form = {"name": "patients", "column": "id", "ids[lines]": "jane-doe\r\n", "also[]": "labs"}

        assert ["/do/data.exclude" in (await one.open("/data"))[2] for one in (admin, approver)] == [True, False]
        assert (await approver.open("/do/data.exclude", form))[0] == 403
        question = (await admin.open("/do/data.exclude", form))[2]
        assert ("staff has 1 id of these persons" in question, len(ids_in(m1, "labs"))) == (True, 2)
        hidden = dict(re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', question))
        done = html.unescape((await admin.open("/do/data.exclude", hidden))[2])

        assert "Removed 1 row. Version 2 of labs" in done
        assert [ids_in(m1, name) for name in ("patients", "labs")] == [["patients"], ["labs"]]
        trail = "".join(path.read_text() for path in AuditTrail(m1.folder).files())
        entries = [line for line in trail.splitlines() if "persons-excluded" in line]
        assert (['"admin"' in line for line in entries], "jane-doe" in trail) == ([True, True], False)

        assert "Resume staff" in (await admin.open("/data"))[2]
        assert (await approver.open("/do/data.resume", {"name": "staff"}))[0] == 403
        await confirmed(admin, "data.resume", {"name": "staff"})
        assert held_vault(m1).pauses.names() == []
