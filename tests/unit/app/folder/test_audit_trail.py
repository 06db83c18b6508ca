"""The audit trail's files: several writers, crashes, edits, and what a reader makes of them."""

import csv
import fcntl
import hashlib
import json
import os
import stat
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument, Member
from node.api.arguments import parse_moment
from node.app.admin.audit_report import Report
from node.app.folder import audit_trail
from node.app.folder.audit_trail import AuditTrail, TrailUnwritable
from node.app.folder.settings import Folder, Settings, write_settings
from node.app.folder.users import Users
from node.cli.main import lepton
from node.edge.rpc.actor import Actor

ANN = Actor("ann", "dashboard")


@pytest.fixture
def trail(tmp_path):
    write_settings(tmp_path, Settings(org="north", listen="127.0.0.1:1"))
    return AuditTrail(Folder(tmp_path))


def member_of(trail):
    return Member(trail.directory.parent, say=lambda text: None)


def lines_of(trail):
    return [line for path in trail.files() for line in path.read_bytes().splitlines(keepends=True)]


def audit(trail, *options):
    return CliRunner().invoke(lepton, ["--dir", str(trail.directory.parent), "audit", *options])


def test_drafted_agreement_names_both_approvers(trail):
    trail.require("approved-second", actor=ANN, first="first")
    for attempt, event in enumerate(("agreement-drafted", "access-revoked"), start=1):
        trail.require(event, actor=ANN, attempt=str(attempt))
        trail.require("outcome", attempt=str(attempt), result="accepted")

    _, drafted, revoked = Report(Folder(trail.directory.parent), "north", None).records()

    assert (drafted.approved_by, revoked.approved_by) == (["first", "ann"], [])


def test_concurrent_writers_make_one_private_chain(trail):
    # Each call opens the lock anew, so threads contend for it as processes do.
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: AuditTrail(Folder(trail.directory.parent)).require("e", n=number), range(60)))

    entries = [json.loads(line) for line in lines_of(trail)]
    digests = ["0" * 64, *(hashlib.sha256(line).hexdigest() for line in lines_of(trail))]
    assert sorted(entry["fields"]["n"] for entry in entries) == list(range(60))
    assert [entry["previous"] for entry in entries] == digests[:-1]
    assert [stat.S_IMODE(path.stat().st_mode) for path in (trail.directory, trail.files()[0])] == [0o700, 0o600]


async def test_a_write_that_a_crash_cut_short_is_not_damage(trail):
    trail.record("first")
    with trail.files()[0].open("ab") as file:
        file.write(b'{"time_ms": 1, "event": "torn", "fields": {"ref": "ab"')
    assert (await member_of(trail).audit.trail())["total"] == 1
    assert not trail.has("ab", 0)

    trail.record("second")

    report = await member_of(trail).audit.trail()
    assert ([entry["event"] for entry in report["entries"]], report["damage"]) == (["first", "second"], [])


def test_searches_read_each_line_once_and_find_other_writers_entries(trail, monkeypatch):
    searched, pattern = [], audit_trail._REF

    def findall(line):
        searched.append(line)
        return pattern.findall(line)

    monkeypatch.setattr(audit_trail, "_REF", SimpleNamespace(findall=findall))
    writer = AuditTrail(Folder(trail.directory.parent))

    for number in range(20):
        assert not trail.has(f"{number:02}", 0)
        writer.require("query-answered", ref=f"{number:02}")
        assert trail.has(f"{number:02}", 0)

    assert trail.has("00", 0)
    assert searched == lines_of(trail)


def test_a_search_covers_old_files_and_forgets_lines_that_a_restore_removed(trail):
    trail.require("used", ref="new")
    (today,) = trail.files()
    for day in range(1, 6):
        (trail.directory / f"2001-01-0{day}.jsonl").write_text(f'{{"fields": {{"ref": "day{day}"}}}}\n')
    assert trail.has("new", 0)

    today.write_bytes(b"")

    assert (trail.has("new", 0), trail.has("day1", 0)) == (False, True)
    assert not trail.has("day1", time.time_ns() // 1_000_000)


@pytest.mark.parametrize(
    "edit",
    [
        lambda a, b, c: [a, b.replace(b"ann", b"bob"), c],
        lambda a, b, c: [a, c],
        lambda a, b, c: [a, c, b],
        lambda a, b, c: [a, b, b, c],
        lambda a, b, c: [a, b"\xff[[[\n", b, c],
        lambda a, b, c: [a, b, c, b'{"time_ms": 1e999, "event": 1, "fields": []}\n'],
    ],
)
def test_an_edit_is_detected(trail, edit):
    for event in "abc":
        trail.record(event, actor=ANN)
    assert audit(trail, "--verify").exit_code == 0

    trail.files()[0].write_bytes(b"".join(edit(*lines_of(trail))))

    assert audit(trail, "--verify").exit_code == 1
    assert "WARNING: An entry was changed" in audit(trail).stdout


async def test_removing_the_oldest_file_is_noted_and_removing_a_later_one_is_damage(trail):
    for day in ("2020-01-01", "2020-01-02", "2020-01-03", "2020-01-04"):
        trail.record("e")
        trail.files()[-1].rename(trail.directory / f"{day}.jsonl")

    trail.files()[0].unlink()
    archived = await member_of(trail).audit.trail()
    trail.files()[1].unlink()

    assert (archived["damage"], "before 2020-01-02.jsonl" in archived["notes"][0]) == ([], True)
    assert "2020-01-04.jsonl:1" in (await member_of(trail).audit.trail())["damage"][0]


async def test_a_clock_that_was_set_back_keeps_the_chain(trail):
    trail.record("first")
    trail.files()[0].rename(trail.directory / "2999-01-01.jsonl")

    trail.record("second")

    assert (len(trail.files()), (await member_of(trail).audit.trail())["damage"]) == (1, [])


async def test_a_use_names_both_approvers_but_nobody_whose_approval_was_rejected(trail):
    trail.record("study-approved", actor=Actor("eve", "api"), attempt="1", study="ab")
    trail.record("outcome", attempt="1", result="rejected: too late")
    trail.record("approved-second", actor=ANN, study="ab", first="bob")
    trail.record("study-approved", actor=ANN, attempt="2", study="ab")
    trail.record("outcome", attempt="2", result="accepted")
    trail.record("query-answered", basis=["ab"])

    assert (await member_of(trail).audit.trail())["summary"][0]["approved_by"] == ["ann", "bob"]


async def test_the_summary_counts_a_linkage_once_however_many_attempts_it_took(trail):
    for linkage in ("ab", "ab", "cd"):
        trail.record("linkage-attempted", linkage=linkage, org="m2", basis=[linkage], data="m1/rows")

    (use,) = (await member_of(trail).audit.trail())["summary"]

    assert (use["data"], use["org"], use["linkages"], use["queries"]) == ("m1/rows", "m2", 2, 0)


def test_the_summary_shows_an_approvers_name_at_the_identity_provider_beside_the_id(trail):
    approver = Actor("sso:k3", "dashboard")
    trail.record("signed-in", actor=approver, method="sso", identity="sso:k3", label="al@x")
    trail.record("study-approved", actor=approver, attempt="1", study="ab")
    trail.record("outcome", attempt="1", result="accepted")
    trail.record("query-answered", basis=["ab"])

    table = audit(trail).output.partition("Audit trail")[0]
    (use,) = json.loads(audit(trail, "--json").stdout)["summary"]

    assert ("al@x" in table, "(sso:k3)" in table) == (True, True)
    assert (use["approved_by"], use["approver_labels"]) == (["sso:k3"], {"sso:k3": "al@x"})


@pytest.mark.parametrize(
    ("event", "subject", "attempt"),
    [
        ("job-approved", {"job": "ab"}, "1"),
        ("query-approved", {"query": "ab"}, "1"),
        ("agreement-signed", {}, "1"),
        ("study-resumed", {"study": "ab"}, None),
        ("task-results-released", {"task": "ab"}, None),
    ],
)
async def test_a_final_approval_names_both_approvers(trail, event, subject, attempt):
    trail.record("approved-second", actor=ANN, **subject, first="bob (on the server)")
    trail.record(event, actor=ANN, attempt=attempt, **subject)
    trail.record("outcome", attempt="1", result="accepted")

    found = [
        (one["event"], one["approved_by"]) for one in (await member_of(trail).audit.trail(person="bob"))["entries"]
    ]
    assert found == [(name, ["bob (on the server)", "ann"]) for name in ("approved-second", event)]


@pytest.mark.parametrize(
    ("label", "found"),
    [("Ann", ["ann"]), ("owner", []), ("bob", []), ("sso:u2", []), ("eve@north.example", ["sso:u1"])],
)
async def test_a_name_at_the_provider_cannot_pose_as_a_user(trail, label, found):
    Users(Folder(trail.directory.parent)).add("bob", ["analyst"])
    trail.record("signed-in", actor=ANN, method="link")
    trail.record("signed-in", actor=Actor("sso:u1", "dashboard"), method="sso", identity="sso:u1", label=label)

    entries = (await member_of(trail).audit.trail(person=label))["entries"]

    assert [entry["person"] for entry in entries if entry["event"] == "signed-in"] == found


async def test_reading_a_result_and_downloading_its_file_differ_and_belong_to_the_data(trail):
    trail.record("query-approved", query="cd", data="rows.csv", attempt="1")
    trail.record("result-read", query="cd", action="stats.result")
    trail.record("downloaded", query="cd", action="stats.download", format="xlsx")
    trail.record("downloaded", query="ef", action="stats.download", format="csv")

    _, *found = (await member_of(trail).audit.trail(data="rows.csv"))["entries"]
    assert [(one["what"], one["subject"]) for one in found] == [
        ("Result read", "query cd"),
        ("Result file downloaded", "query cd, as XLSX"),
    ]


def test_fields_are_bounded(trail):
    trail.record("e" * 10**5, text="x" * 10**6, items=[["y" * 10**4]] * 10**3, **{f"f{at}": at for at in range(999)})

    assert len(lines_of(trail)[0]) < 16_000


async def test_entries_that_cannot_be_written_are_counted(trail, monkeypatch):
    trail.record("first")
    monkeypatch.setattr(audit_trail, "LOCK_WAIT_S", 0.01)
    fcntl.flock(lock := os.open(trail.directory, os.O_RDONLY), fcntl.LOCK_EX)

    trail.record("lost")
    with pytest.raises(TrailUnwritable, match="holds its lock"):
        trail.require("refused")
    os.close(lock)
    trail.record("last")

    assert (await member_of(trail).audit.trail())["notes"][0].endswith(": 1.")


def test_text_stays_text_in_a_spreadsheet_and_a_terminal(trail, tmp_path):
    trail.record("commented", actor=Actor("=cmd()", "api"), data="+x;@y", comment="\x1b[2J\nforged \ud800 é")

    assert audit(trail, "--csv", str(tmp_path / "out.csv")).exit_code == 0

    (row,) = csv.DictReader((tmp_path / "out.csv").read_text("utf-8-sig").splitlines())
    assert (row["Person"], row["Data"], row["Details"]) == ("'=cmd()", "'+x;'@y", "comment: �[2J�forged � é")
    assert stat.S_IMODE((tmp_path / "out.csv").stat().st_mode) == 0o600
    assert "comment: �[2J�forged" in audit(trail).stdout


@pytest.mark.parametrize(
    ("data", "events"),
    [
        ("patients", ["registered"]),
        ("north/patients", ["registered"]),
        ("east/patients", ["foreign"]),
        ("data/train.csv", ["file"]),
        ("train.csv", ["file"]),
        ("/home/ann/Visits 2026.xlsx", ["imported"]),
        ("visits-2026-0123456789ab", ["imported"]),
        ("scan.nii.gz", ["copied"]),
    ],
)
async def test_data_is_found_by_the_name_that_its_user_knows(trail, data, events):
    trail.record("registered", data="north/patients", version=1)
    trail.record("foreign", data=["east/patients"])
    trail.record("file", data="data/train.csv")
    trail.record("other-file", data="old/data.csv")
    trail.record("imported", data="north/visits-2026-0123456789ab", version=1)
    trail.record("copied", data="data/scan-0123456789ab.nii.gz")

    assert [entry["event"] for entry in (await member_of(trail).audit.trail(data=data))["entries"]] == events


async def test_filters_by_person_and_time_and_refuses_what_would_look_empty(trail):
    trail.record("old", actor=ANN, at_ms=1_000)
    trail.record("new", actor=ANN)
    trail.record("other", actor=Actor("bob", "api"))
    read = member_of(trail).audit.trail

    assert [entry["event"] for entry in (await read(person="ann", since="2020-01-01"))["entries"]] == ["new"]
    assert [entry["event"] for entry in (await read(until="1970-01-01T01:00:02+01:00"))["entries"]] == ["old"]
    assert (await read(since="9999-01-01"))["total"] == 0
    with pytest.raises(InvalidArgument, match="no data or file patiens"):
        await read(data="patiens")
    with pytest.raises(InvalidArgument, match="period is empty"):
        await read(since="2027-01-02", until="2027-01-01")
    with pytest.raises(InvalidArgument, match="period is empty"):
        await read(since="2027-01-01T12:00", until="2027-01-01T12:00")
    with pytest.raises(InvalidArgument, match="no organisation sooth"):
        await read(org="sooth")
    with pytest.raises(InvalidArgument, match="no person anne"):
        await read(person="anne")


async def test_a_period_spans_the_files_of_its_days_and_equal_dates_mean_that_day(trail, monkeypatch):
    moments = ["01T23:59:59.999", "02T00:00:00", "02T23:59:59.999", "03T00:00:00", "04T12:00:00"]
    for moment in moments:
        time_ns = parse_moment(f"2027-03-{moment}") * 1_000_000
        monkeypatch.setattr(
            audit_trail, "time", SimpleNamespace(time_ns=partial(int, time_ns), monotonic=time.monotonic)
        )
        trail.record(moment)

    async def events(since, until):
        report = await member_of(trail).audit.trail(since=f"2027-03-{since}", until=f"2027-03-{until}")
        assert report["damage"] == []
        return [entry["event"] for entry in report["entries"]]

    assert len(trail.files()) == 4
    assert await events("02", "02") == moments[1:3]
    assert await events("02", "04") == moments[1:4]
    assert await events("01", "05") == moments
