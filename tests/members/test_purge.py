"""A purge leaves nothing of a job or study in the member's folder. The files on disk are the oracle."""

import asyncio
import json
import shutil
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from node.analytics.spec.descriptive import Count, Table1
from node.api import InvalidArgument, Member
from node.api.oversight import purging
from node.api.training.validation import validation_query
from node.app.authoring.drafts.script import draft_script
from node.app.daemon.purge import purger
from node.app.folder.program_files import job_logs
from node.base.codec import decode
from node.edge.rpc import DaemonRefused, OperatorRefusal
from node.engine.training.starts import stage_start
from node.ledger.contracts.studies.store import study_key
from node.ledger.contracts.studies.types import Study
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, WAIT_S, finished, start
from tests.members.test_validation import RECIPE, train
from tests.tools.forgery import forging
from tests.tools.inline_statistics import inline_statistics, statistics_processes  # noqa: F401
from tests.tools.scripts import write_data, write_script
from tests.tools.study_cluster import study_cluster
from tests.tools.tree_jobs import tree_job, tree_members

pytestmark = pytest.mark.usefixtures("forked_programs", "inline_statistics")

JOB = {
    "name": "heart",
    "purpose": "tests",
    "rounds": 3,
    "aggregation": {"server_optimizer": "adam"},
    "recipe": RECIPE | {"label": tree_job()["recipe"]["label"], "columns": [{"kind": "numeric", "name": "x"}]},
}


def files_of(member):
    """The content of each file in the member's folder. Opening the databases would release the daemon's locks."""
    contents = {}
    for path in member.folder.root.rglob("*"):
        if path.is_file() and ".sqlite" not in path.name:
            try:
                contents[str(path.relative_to(member.folder.root))] = path.read_bytes()
            except FileNotFoundError:
                continue
    return contents


def named_after(member, *ids):
    """The files and folders whose paths have one of these ids."""
    paths = (str(path.relative_to(member.folder.root)) for path in member.folder.root.rglob("*"))
    return sorted(path for path in paths if any(id_[:16] in path for id_ in ids))


def containing(member, contents):
    return sorted(path for path, stored in files_of(member).items() if any(each in stored for each in contents))


def models_of(member, id_):
    return [path.read_bytes() for path in (member.folder.models / id_[:16]).glob("*.safetensors")]


def events(member, name):
    lines = [line for path in sorted(member.folder.audit.iterdir()) for line in path.read_text().splitlines()]
    return [entry for entry in map(json.loads, lines) if entry["event"] == name]


async def command(member, *arguments, answer=""):
    """Run `lepton` in its own process, because a prompt needs the main thread."""
    words = [sys.executable, "-P", "-m", "node.cli", "--dir", member.folder.root, *arguments]
    streams = {"input": answer, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return await asyncio.to_thread(subprocess.run, words, text=True, timeout=WAIT_S, **streams)


async def stored(network, job):
    """Run a job, and return its id once every member has stored its model and its metrics."""
    id_ = (await network.run(job))["id"]

    def is_stored(member):
        has_model = member.up.backend.jobs(bytes.fromhex(id_))[0]["model_path"] is not None
        return has_model and (member.folder.tracking / f"{id_}.tensorboard").exists()

    await network.cluster.until(lambda: all(map(is_stored, network.cluster.running)), WAIT_S)
    return id_


async def test_a_purged_job_leaves_no_file_and_stays_away_after_a_restart(tmp_path):
    async with tree_members(tmp_path, 2, 100) as network:
        m1, m2 = network.cluster["m1"], network.cluster["m2"]
        id_, other = await stored(network, JOB), await stored(network, tree_job(rounds=2, held_out=False))
        models, other_models = models_of(m1, id_), models_of(m1, other)
        job_logs(m1.folder).append(id_, ["a patient's name"])
        stage_start(m1.folder.models, models[0])
        (outside := tmp_path / "outside.txt").write_text("not the job's")
        (m1.folder.outputs / id_[:16] / "link").symlink_to(outside)

        listed = await command(m1, "purge", id_[:8], "--dry-run")
        declined = await command(m1, "purge", id_[:8], answer="n\n")
        assert (len(models), len(containing(m1, models)), events(m1, "purged")) == (4, 5, [])
        purged = await command(m1, "purge", id_[:8], answer="y\n")

        assert all(f"models/{id_[:16]}: models" in each.stdout for each in (listed, declined, purged))
        assert (listed.returncode, declined.returncode, purged.returncode) == (0, 1, 0)
        assert named_after(m1, id_) == containing(m1, [*models, b"a patient's name"]) == []
        assert (models_of(m1, other), len(containing(m2, models)), outside.exists()) == (other_models, 4, True)
        assert (await network.clients["m1"].permits.show(id_))["state"] == "ended"
        (entry,) = [
            each for each in (await network.clients["m1"].audit.trail())["entries"] if each["event"] == "purged"
        ]
        assert (entry["subject"], entry["via"], len(entry["data"])) == (f"job {id_[:8]} (heart)", "command", 1)
        assert f"deleted {entry['fields']['files']} files" in purged.stdout

        await network.restart("m1")
        # The daemon goes through its ended jobs before it starts another.
        await stored(network, tree_job(rounds=1, held_out=False))
        with pytest.raises(DaemonRefused, match="has purged the job"):
            await network.clients["m1"].models.restore(id_)

        assert named_after(m1, id_) == containing(m1, models) == []
        assert purger.PURGED_NOTE in (await network.clients["m1"].jobs.get(id_))["notes"]
        assert ((await network.clients["m1"].purge(id_))["files"], len(events(m1, "purged"))) == (0, 1)


async def test_the_daemon_deletes_what_a_crash_or_a_late_write_has_left(tmp_path, monkeypatch):
    monkeypatch.setattr(purger, "SWEEP_AFTER_S", 0)
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB)
        shutil.copytree(m1.folder.models / id_[:16], tmp_path / "copy")
        delete = purger.delete

        def delete_and_write_once(files):
            monkeypatch.setattr(purger, "delete", delete)
            delete(files)
            job_logs(m1.folder).append(id_, ["late"])

        monkeypatch.setattr(purger, "delete", delete_and_write_once)
        # As the daemon would call it, without a person.
        await m1.up.purger.purge(bytes.fromhex(id_))
        await network.cluster.until(lambda: not job_logs(m1.folder).read(id_), WAIT_S)
        await network.cluster.kill("m1")
        shutil.copytree(tmp_path / "copy", m1.folder.models / id_[:16])

        await network.cluster.restart("m1")

        await network.cluster.until(lambda: not (m1.folder.models / id_[:16]).exists(), WAIT_S)
        assert named_after(m1, id_) == []
        assert ["person" in entry for entry in events(m1, "purged")] == [False]


@pytest.mark.tier("release")
async def test_a_purge_waits_only_for_a_continuation_that_this_member_wants(tmp_path, monkeypatch):
    monkeypatch.setattr(purging, "POLL_S", 0.1)
    async with tree_members(tmp_path, 2, 100) as network:
        m1, id_, said = network.cluster["m1"], await stored(network, JOB), []
        before = named_after(m1, id_)
        continued = await network.clients["m1"].jobs.continue_from(id_)
        await network.cluster.until_height(continued.height)
        assert (await network.clients["m2"].purge(id_, dry_run=True))["waits_for"] == []
        with pytest.raises(InvalidArgument, match=f"must wait for job {continued.id[:16]}"):
            await network.clients["m1"].purge(id_, wait=False)
        with pytest.raises(DaemonRefused, match="has not ended"):
            await network.clients["m1"].purge(continued.id)

        async with Member(m1.folder.root, say=said.append) as waiting, asyncio.TaskGroup() as group:
            purge = group.create_task(waiting.purge(id_))
            await network.cluster.until(lambda: bool(said), WAIT_S)
            assert named_after(m1, id_) == before
            await network.approve(continued.id)

        assert (await network.ended(continued.id))["state"] == "done"
        assert (purge.result()["is_purged"], named_after(m1, id_)) == (True, [])


@pytest.mark.tier("release")
async def test_model_remove_names_the_other_rounds_and_is_recorded(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB)
        models = models_of(m1, id_)
        stage_start(m1.folder.models, models[-1])

        text = await command(m1, "model", "remove", id_[:8])
        document = await command(m1, "model", "remove", f"{id_[:8]}/1", "--json")

        assert "other rounds' models" in text.stdout
        assert f"lepton --dir {m1.folder.root} purge {id_[:8]}" in " ".join(text.stdout.split())
        assert (json.loads(document.stdout)["remaining_rounds"], len(models_of(m1, id_))) == ([0, 2], 2)
        recorded = [(entry["fields"]["job"], entry["fields"]["round"]) for entry in events(m1, "model-removed")]
        assert recorded == [(id_, 3), (id_, 1)]
        await network.clients["m1"].purge(id_)
        assert containing(m1, models) == []
        for subject, error in (("", "give the id"), ("no-such-id", "no job, study or task id begins")):
            with pytest.raises(InvalidArgument, match=error):
                await network.clients["m1"].purge(subject)


@pytest.mark.tier("release")
async def test_a_purged_script_does_not_finish_again(tmp_path):
    file, data = tmp_path / "job.toml", write_data(tmp_path / "rows.pt")
    arguments = ["--data", str(data), "--exclude", "head.*"]
    await asyncio.to_thread(draft_script, write_script(tmp_path / "script"), file, data, arguments)
    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster:
        m1 = cluster["m1"]
        async with AsyncExitStack() as stack:
            api = await stack.enter_async_context(m1.connect(say=print))
            job = await api.jobs.propose(file)
            await start(cluster, {"m1": api}, job, {"m1": write_data(m1.folder.root / "own.pt")})
            await finished(cluster, job)
            await cluster.until((m1.folder.tracking / f"{job.id}.tensorboard").exists, WAIT_S)
            contents = [*models_of(m1, job.id), (m1.folder.outputs / job.id[:16] / "final.pt").read_bytes()]
            places = {Path(path).parts[0] for path in named_after(m1, job.id)}
            await api.purge(job.id)
        await cluster.kill("m1")
        await cluster.restart("m1")

        await m1.up.training.cleanup.end(job.transaction)

        await cluster.until(lambda: not named_after(m1, job.id), WAIT_S)
        assert places >= {"models", "outputs", "programs", "tracking"}
        assert containing(m1, contents) == []


@pytest.mark.usefixtures("statistics_processes")
async def test_a_purged_study_loses_its_results_and_keeps_its_history():
    async with study_cluster(2) as net:
        m1, analyst, first = net.cluster["m1"], net.cluster["analyst"], await net.start()
        results = [await net.run(Count(cohort="older"))]
        second = await net.start(amends=first)
        results.append(await net.run(Count()))
        third = await net.start(amends=second)
        kept = await net.run(Table1(variables=("sex",)))
        ids, states = [each["id"] for each in results], [each["state"].encode() for each in results]
        histories = {path: content for path, content in files_of(m1).items() if path.endswith(".history")}
        spent = m1.up.journal.read().total(f"queries of {first.hex()}")
        assert all(named_after(member, id_) for member in (m1, analyst) for id_ in ids)

        for member in (m1, analyst):
            async with member.connect() as api:
                with pytest.raises(DaemonRefused, match="has not ended"):
                    await api.purge(third.hex())
                with pytest.raises(DaemonRefused, match=f"lepton purge {first.hex()[:16]}"):
                    await api.purge(ids[0])
                report = await api.purge(second.hex()[:8])
            await net.cluster.kill(member.org)
            await net.cluster.restart(member.org)

            with pytest.raises(OperatorRefusal, match="has purged"):
                await net.calls(member.org).result(bytes.fromhex(ids[0]))
            assert (report["earlier_versions"], report["later_version"]) == ([first.hex()], third.hex())
            assert named_after(member, *ids) == containing(member, states) == []
            assert await net.calls(member.org).result(bytes.fromhex(kept["id"])) == kept
        assert histories
        assert histories.items() <= files_of(m1).items()
        assert m1.up.journal.read().total(f"queries of {first.hex()}") == spent == 1
        assert (await net.run(Count()))["result"] is not None


async def test_a_purge_waits_for_a_validation_and_refuses_later_ones():
    async with study_cluster(analyst=False) as net:
        job, m2 = await train(net), net.cluster["m2"]
        id_, query = bytes.fromhex(job["id"]), validation_query(job)
        await net.start(kinds=("validate",))
        hold = net.hold_sum("m2")
        asked = await net.ask(query)
        await asyncio.wait_for(hold.reached.wait(), WAIT_S)

        waiting = await m2.up.purger.purge(id_)
        hold.released.set()
        await net.result(asked)
        await net.cluster.until((m2.folder.tracking / f"{job['id']}.tensorboard").exists, WAIT_S)
        purged = await m2.up.purger.purge(id_)
        refused = await net.ended(await net.ask(query))

        assert waiting["waits_for"] == [f"query {asked.hex()[:16]}, which validates the model"]
        assert (waiting["is_purged"], purged["is_purged"]) == (False, True)
        assert "m2 refused: It has purged job" in refused["reason"]
        assert named_after(m2, job["id"]) == []


async def test_a_forged_list_of_queries_neither_hides_a_result_nor_adds_another_studys():
    async with study_cluster(1, analyst=False) as net:
        m1, first = net.cluster["m1"], await net.start()
        hidden = (await net.run())["id"]
        await net.start(amends=first)
        other = (await net.run())["id"]
        with forging(net.cluster, "m1") as forger:
            (page,) = forger.entries(f"studies/listed/queries-{first.hex()}")
            await forger.write({page: f"{other}\n".encode()})

        await m1.up.purger.purge(first)

        assert named_after(m1, hidden) == []
        assert (await net.calls("m1").result(bytes.fromhex(other)))["result"] is not None


async def test_a_folder_that_is_a_link_is_reported_and_not_followed(tmp_path):
    async with tree_members(tmp_path, 1, 100) as network:
        m1, id_ = network.cluster["m1"], await stored(network, JOB)
        moved = shutil.move(m1.folder.models / id_[:16], tmp_path / "moved")
        (m1.folder.models / id_[:16]).symlink_to(moved)

        with pytest.raises(DaemonRefused, match="is a symbolic link"):
            await network.clients["m1"].purge(id_)

        assert (len(models_of(m1, id_)), events(m1, "purged")) == (4, [])


async def test_a_forged_amendment_cannot_add_another_study_to_a_purge():
    async with study_cluster(1, analyst=False) as net:
        m1, other = net.cluster["m1"], await net.start()
        kept = await net.run()
        await net.start(amends=other)
        ended = await net.start(name="b")
        await net.start(name="b", amends=ended)
        with forging(net.cluster, "m1") as forger:
            key = f"studies/{study_key(ended)}"
            record = decode(Study, forger.state.get(key.encode()))
            await forger.write({key: replace(record, terms=replace(record.terms, amends=other))})

        with pytest.raises(OperatorRefusal, match="nothing was deleted"):
            await m1.up.purger.purge(ended)

        assert await net.calls("m1").result(bytes.fromhex(kept["id"])) == kept
