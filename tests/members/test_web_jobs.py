"""A job's log, its program's source and the choice of its data on the dashboard."""

import hashlib
import html
import json
import re

from node.app.authoring.files.job_proposal import JobProposal
from node.app.folder.program_files import job_logs, shared_store
from node.app.practice.plan import SCENARIOS, read_scenario
from node.base.sandbox.bundle import pack
from node.ledger.contracts.training import Aggregation, JobOptions, JobTerms
from node.ledger.protocol import LATEST
from node.web.jobs import LOG_LINES_MAX
from tests.members.test_web import EVIL, approve_job, served
from tests.members.test_web_access import signed_in
from tests.tools.proposals import encoded_proposal

HEART = read_scenario("heart").recipe


async def proposed(member, **changes):
    terms = JobTerms("Illness", "tests", (), 1, 2, json.dumps(HEART | changes).encode())
    return (await member.submit("training", *encoded_proposal(terms))).receipt.transaction.hex()


def choices(page):
    (options,) = re.findall(r'<select name="data".*?</select>', page, re.DOTALL)
    return re.findall(r'<option value="([^"]*)"', options)


async def test_the_page_lists_the_aggregation_and_the_deadline():
    terms = JobTerms("Illness", "tests", (), 1, 2, json.dumps(HEART).encode(), progress_deadline_ms=90_000)
    aggregation = Aggregation(bits=8, momentum_millionths=500_000)
    async with served() as (member, _, browser):
        outcome = await member.submit("training", *JobProposal(terms, JobOptions(aggregation)).call(LATEST))

        page = (await browser.open(f"/jobs/{outcome.receipt.transaction.hex()}"))[2]

    assert "<dt>Aggregation</dt><dd>fedavg, 8-bit updates, server momentum 0.5</dd>" in page
    assert "<dt>Timeout</dt><dd>90 s without progress</dd>" in page


async def test_the_log_is_escaped_and_needs_full_access():
    async with served() as (member, login, owner):
        job, reader = await proposed(member), await signed_in(member, login, "alice")
        lines = ["first line", *(f"Jane Doe {at} {EVIL}" for at in range(LOG_LINES_MAX))]
        job_logs(member.folder).append(job, lines)
        stored = job_logs(member.folder).read(job)

        page, (_, headers, log) = (await owner.open(f"/jobs/{job}"))[2], await owner.open(f"/jobs/{job}/log.txt")

        assert html.escape("\n".join(stored[1:])) in page
        assert "first line" not in page
        assert EVIL not in page
        assert log.splitlines() == stored
        assert [line.partition("] ")[2] for line in stored] == lines
        assert headers["Content-Type"].startswith("text/plain")
        assert headers["Content-Disposition"].startswith("attachment")
        assert "Jane Doe" not in (await reader.open(f"/jobs/{job}"))[2]
        assert (await reader.open(f"/jobs/{job}/log.txt"))[0] == 403


async def test_read_only_users_see_only_sources_that_are_on_the_ledger():
    bundle = pack("program.py", {"program.py": "import layers\n", "layers.py": f"if True:\n\tpass  # {EVIL}\n"})
    digest = hashlib.sha256(bundle.encode()).hexdigest()
    async with served() as (member, login, owner):
        reader = await signed_in(member, login, "alice")
        public = await proposed(member, model={"kind": "program", "source": f"# {EVIL}"})
        shared = await proposed(member, model={"kind": "program", "sha256": digest})
        (shared_store(member.folder) / shared).mkdir(parents=True)
        (shared_store(member.folder) / shared / digest).write_text(bundle)

        for browser, job, is_shown in (
            (owner, public, 1),
            (reader, public, 1),
            (owner, shared, 1),
            (reader, shared, 0),
        ):
            page, source = [(await browser.open(f"/jobs/{job}{path}"))[2] for path in ("", "/program")]

            assert (f"/jobs/{job}/program" in page) == is_shown
            assert (html.escape(EVIL) in source) == is_shown
            assert EVIL not in page + source
        assert "if True:\n\tpass" in (await owner.open(f"/jobs/{shared}/program"))[2]
        assert (await owner.open(f"/jobs/{await proposed(member)}/program"))[0] == 404


async def test_an_approval_takes_only_what_is_in_the_data_folder(tmp_path):
    rows, outside = (SCENARIOS / "heart" / "cleveland.csv").read_bytes(), tmp_path / "outside.csv"
    outside.write_bytes(rows)
    async with served() as (member, _, browser):
        data = member.folder.root / "data"
        (data / "scans").mkdir(parents=True)
        for path in (data / "rows.csv", data / "scans/a.csv", data / ".hidden.csv", member.folder.root / "beside.csv"):
            path.write_bytes(rows)
        (data / "link.csv").symlink_to(outside)
        job = await proposed(member)
        loader = await proposed(member, columns=[], model={"kind": "program", "source": "pass"})

        assert choices((await browser.open(f"/jobs/{job}"))[2]) == ["data/rows.csv"]
        assert choices((await browser.open(f"/jobs/{loader}"))[2]) == ["", "data/scans", "data/rows.csv"]
        for path in (str(outside), str(tmp_path), "beside.csv", "data/../beside.csv", "data/link.csv", "data", "\0"):
            status, _, text = await browser.open("/do/jobs.approve", {"job": job, "data": path})
            assert (status, "Choose a file or folder" in text) == (422, True), path
        for path in ("data/scans", "data/rows.csv"):
            # The daemon's next check, which needs no training process.
            assert "program is not allowed" in (await approve_job(browser, {"job": loader, "data": path}))[2]
