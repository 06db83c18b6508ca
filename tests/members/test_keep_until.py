"""`keep_until`, and the purge in the dashboard and the HTTP API. The files on disk are the oracle."""

import datetime
import html
import shutil

import pytest

from node.api import InvalidArgument, Member
from node.api.remote import RemoteMember
from node.api.remote.errors import Forbidden
from node.app.authoring.files.job_proposal import JobFileError
from node.app.consent.entries.deadlines import open_deadlines
from node.app.text.keep_until import end_of
from node.base.names import Instant
from node.edge.rpc import DaemonRefused, OperatorRefusal
from node.engine.training.starts import stage_start
from node.ledger.contracts.about import About
from node.ledger.contracts.studies.store import about_key
from node.web import pages
from node.web.notifications.events import current_events
from tests.members.test_purge import JOB, containing, events, models_of, named_after, stored
from tests.members.test_web import dashboard
from tests.members.test_web_studies import confirmed, write_genesis
from tests.tools.forgery import forging
from tests.tools.remote_user import token_of
from tests.tools.study_cluster import DAY_MS, WAIT_S, study_cluster
from tests.tools.tree_jobs import tree_members

pytestmark = pytest.mark.usefixtures("forked_programs")


def day(days):
    return (datetime.datetime.now(datetime.UTC).date() + datetime.timedelta(days)).isoformat()


class RetentionClock:
    """Moves the time of one daemon's retention. The ledger's time stays behind, as a forged ledger's could."""

    def __init__(self, member):
        self._retention = member.up.retention
        self._real = member.up.retention._clock
        self._mono_ms = 0
        self._wall_ms = 0
        self._retention._clock = self

    def now(self):
        now = self._real.now()
        return Instant(now.mono_ms + self._mono_ms, now.wall_ms + self._wall_ms)

    async def jump(self, days):
        self._wall_ms += days * DAY_MS
        await self._retention.check()

    async def run(self, days):
        await self._retention.check()
        self._mono_ms += days * DAY_MS
        await self.jump(days)


def notices(member):
    return [notice["what"].code for notice in member.up.retention.status()["purge_notices"]]


def study_file(path, keep_until, owner="m1"):
    terms = f'name = "a"\npurpose = "b"\nowners = ["{owner}"]\nanalysts = ["analyst"]\nexpires = {day(2)}\n'
    path.write_text(f"{terms}keep_until = {keep_until}\n[columns.age]\n")
    return path


async def test_a_job_is_announced_and_purged_by_its_own_date_but_not_by_a_jumped_clock(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        write_genesis(network.cluster)
        m1, api = network.cluster["m1"], network.clients["m1"]
        id_, other = await stored(network, JOB | {"keep_until": day(40)}), await stored(network, JOB | {"rounds": 1})
        await api.model_cards.create(id_)
        continued = await api.jobs.get((await api.jobs.continue_from(id_)).id)
        models = models_of(m1, id_)[-1:]
        stage_start(m1.folder.models, models_of(m1, id_)[0])
        assert (continued["keep_until"], [note.code for note in continued["notes"]]) == (day(40), ["keep-until"])
        await network.restart("m1")
        api, clock, before = network.clients["m1"], RetentionClock(m1), named_after(m1, id_)

        await clock.jump(400)
        await clock.run(10)
        assert (named_after(m1, id_), notices(m1)) == (before, ["purge-awaits-clock"] * 2)
        await clock.jump(-400)
        assert notices(m1) == []
        await clock.run(29)
        titles = [event.title for event in await current_events(api, "m1")]
        assert f"The files of job {id_[:8]} will be deleted after {day(40)}" in titles
        assert (named_after(m1, id_), notices(m1)) == (before, ["purge-announced"] * 2)

        with forging(network.cluster, "m1") as forger:
            await forger.write({key: None for key in forger.entries("training") if id_ in key})
        await clock.run(3)

        assert named_after(m1, id_) == containing(m1, models) == notices(m1) == []
        assert list((m1.folder.models / "starts").iterdir()) == []
        assert models_of(m1, other)
        entry = events(m1, "purged")[0]
        assert (entry["fields"]["job"], entry["fields"]["keep_until"], "person" in entry) == (id_, day(40), False)


async def test_a_running_job_is_left_and_purged_while_the_others_keep_their_files(tmp_path):
    async with tree_members(tmp_path, 2, 100) as network:
        m1, m2 = network.cluster["m1"], network.cluster["m2"]
        await network.approve(id_ := await network.propose(JOB | {"rounds": 10_000, "keep_until": day(0)}))
        await network.cluster.until(lambda: len(models_of(m2, id_)) > 1, WAIT_S)
        clock = RetentionClock(m2)

        await clock.run(2)
        assert notices(m2) == ["purge-imminent"]
        await clock.run(1)
        assert "keep_until has passed" in (await network.ended(id_))["left_out"]["m2"]
        await clock.run(0)

        assert (models_of(m2, id_), len(events(m2, "purged"))) == ([], 1)
        assert list((m1.folder.models / id_[:16]).iterdir())


@pytest.mark.tier("release")
async def test_each_version_of_a_study_keeps_its_date_at_the_owner_and_the_analyst_despite_a_forgery(tmp_path):
    async with study_cluster(1) as net:
        m1, analyst = net.cluster["m1"], net.cluster["analyst"]
        async with m1.connect() as owner, analyst.connect() as asker:
            first = (await owner.studies.propose(study_file(tmp_path / "study.toml", day(10)))).id
            approved = await owner.studies.approve(first, "rows.csv")
            await net.cluster.until_height(approved.height)
            old = (await asker.stats.count()).id
            text = await owner.studies.file(first)
            (tmp_path / "study.toml").write_text(text.replace(day(10), day(20)))
            second = (await owner.studies.amend(first, file=tmp_path / "study.toml")).id
            details = await owner.studies.get(second)
            await net.cluster.until_height((await owner.studies.approve(second, "rows.csv")).height)
            new = (await asker.stats.count()).id
        await net.cluster.until(lambda: all(named_after(m1, query) for query in (old, new)), WAIT_S)
        assert "keep-until" in [getattr(note, "code", "") for note in approved.notes]
        assert details["keep_until"] == day(20)
        assert details["comparisons"][0]["changes"] == [["keep this version until", f"{day(20)} (was: {day(10)})"]]

        with forging(net.cluster, "m1") as forger:
            dates = {first: day(900), second: day(-1)}
            forged = {f"studies/{about_key(bytes.fromhex(id_))}": end_of(date) for id_, date in dates.items()}
            hidden = dict.fromkeys(forger.entries("studies/listed"))
            await forger.write({key: About(keep_until_ms=until_ms) for key, until_ms in forged.items()} | hidden)

        for member in (m1, analyst):
            clock = RetentionClock(member)
            await clock.run(12)
            assert (named_after(member, old), bool(named_after(member, new))) == ([], True)
            await clock.run(10)
            assert named_after(member, new) == []
            assert [entry["fields"]["study"] for entry in events(member, "purged")] == [first, second]


async def test_a_forged_ledger_cannot_give_a_study_a_date():
    async with study_cluster(1) as net:
        id_, analyst = await net.start(), net.cluster["analyst"]
        query = bytes.fromhex((await net.run())["id"])
        with forging(net.cluster, "m1") as forger:
            await forger.write({f"studies/{about_key(id_)}": About(keep_until_ms=end_of(day(-1)))})

        await analyst.up._job_gate.claim_files(net.job(query))
        refused = await net.ended(await net.ask())

        assert "terms differ" in refused["reason"]
        assert [open_deadlines(member.up.journal.read()) for member in net.cluster.running] == [[], []]


@pytest.mark.tier("release")
async def test_the_notice_outlasts_a_restart_and_a_failed_purge_is_reported_and_retried(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB | {"keep_until": day(0)})
        await RetentionClock(m1).run(2)
        await network.restart("m1")
        folder = m1.folder.models / id_[:16]
        folder.symlink_to(shutil.move(folder, tmp_path / "moved"))
        clock = RetentionClock(m1)

        await clock.run(1)
        assert notices(m1) == ["purge-failed"]
        folder.unlink()
        shutil.move(tmp_path / "moved", folder)
        await clock.run(0)

        assert named_after(m1, id_) == notices(m1) == []


@pytest.mark.tier("release")
async def test_pages_announce_a_purge_at_its_date_and_record_it(tmp_path, monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0)
    async with tree_members(tmp_path, 1, 100) as network, dashboard(network.cluster) as (m1, _, browser):
        id_ = await stored(network, JOB | {"keep_until": (last := day(5))})
        clock = RetentionClock(m1)

        await clock.run(1)
        assert f"will be purged after {last}" in (await browser.open("/"))[2]
        assert f"keep its files until {last}" in (await browser.open(f"/jobs/{id_}"))[2]
        await clock.run(20)

        assert "will be purged" not in (await browser.open("/"))[2]
        assert f"Files purged: job {id_[:8]}" in (await browser.open("/history/audit"))[2]
        assert (await browser.open(f"/jobs/{id_}"))[0] == 200


@pytest.mark.tier("release")
async def test_a_date_that_the_ledger_would_refuse_is_explained(tmp_path):
    date = day(-1)
    async with tree_members(tmp_path, 1) as network:
        file = study_file(tmp_path / "study.toml", date)
        file.write_text(file.read_text().replace('"analyst"', '"m1"'))
        for call in (network.propose(JOB | {"keep_until": date}), network.clients["m1"].studies.propose(file)):
            with pytest.raises((JobFileError, InvalidArgument), match="`keep_until` has passed"):
                await call


async def test_a_purge_refuses_more_than_was_confirmed(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB)
        other = await network.clients["m1"].purge(await stored(network, JOB | {"rounds": 4}), dry_run=True)

        def add_file(_question):
            (m1.folder.models / id_[:16] / "late").touch()

        async with Member(m1.folder.root, confirm=add_file) as member:
            with pytest.raises(DaemonRefused, match="nothing was deleted"):
                await member.purge(id_)
        with pytest.raises(OperatorRefusal, match="nothing was deleted"):
            await m1.up.purger.purge(bytes.fromhex(id_), confirmed=other["scope"])

        assert (len(models_of(m1, id_)), events(m1, "purged")) == (4, [])


async def test_only_an_admin_purges_in_the_dashboard_or_from_a_laptop_after_confirming_the_list():
    async with study_cluster(1, analyst=False) as net:
        m1, first = net.cluster["m1"], (await net.start()).hex()
        old = (await net.run())["id"]
        second = (await net.start(amends=net.id)).hex()
        new = (await net.run())["id"]
        await net.start(amends=net.id)
        async with dashboard(net.cluster) as (_, login, browser):
            fields = {"subject": first, "wait": "no"}
            page = (await browser.open(f"/studies/{first}"))[2]
            question = html.unescape((await browser.open("/do/member.purge", fields))[2])
            assert 'action="/do/member.purge"' in page
            assert f"models/{old[:16]}" in question
            assert named_after(m1, old)
            await confirmed(browser, "member.purge", fields)
            assert (named_after(m1, old), bool(named_after(m1, new))) == ([], True)

            async with RemoteMember(login.address, token=token_of(m1, "ana", "approver")) as approver:
                with pytest.raises(Forbidden):
                    await approver.purge(second, dry_run=True)
            asked = []
            async with RemoteMember(login.address, token=token_of(m1, "bo", "admin"), confirm=asked.append) as admin:
                report = await admin.purge(second)

        assert (len(asked), report["is_purged"], named_after(m1, new)) == (1, True, [])
        assert [entry["via"] for entry in events(m1, "purged")] == ["dashboard", "api"]


@pytest.mark.tier("release")
async def test_an_older_copy_of_the_folder_is_announced_and_purged_again(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB | {"keep_until": day(5)})
        await m1.up.retention.check()
        await network.cluster.kill("m1")
        shutil.copytree(m1.folder.root, tmp_path / "backup")
        await network.cluster.restart("m1")
        await RetentionClock(m1).run(7)
        assert named_after(m1, id_) == []
        await network.cluster.kill("m1")
        shutil.rmtree(m1.folder.root)
        shutil.copytree(tmp_path / "backup", m1.folder.root)

        network.cluster.clock.ahead_ms = 30 * DAY_MS
        await network.cluster.restart("m1")
        async with m1.connect() as api:
            await api.network.publish_contact("makes a block at the new time")
        clock = RetentionClock(m1)

        await clock.run(2)
        assert (notices(m1), len(models_of(m1, id_))) == (["purge-imminent"], 4)
        await clock.run(1)
        assert named_after(m1, id_) == []
