"""Whole members chain the sums of tree jobs, despite missing links, restarts, restores and a malicious peer."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from node.app.documents.modelcard import verify_card, write_card
from node.base.codec import encode
from node.base.crypto import Ed25519Signer
from node.base.types import Digest, PublicKey
from node.core.averaging.chained.log import RECORD_BYTES
from node.edge.storage import KeyName, held_key, sign_card
from node.engine.exchange import PIECE_BYTES
from node.learning.spec.modelfile import open_model
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import Present
from tests.tools.tree_jobs import trained_locally, tree_job, tree_members, tree_recipe


def on_ledger(member, id_):
    return training.job(view(member.up.store.state, training.CONTRACT), Digest(bytes.fromhex(id_)))


def logs_of(member):
    return list(member.folder.inputs.glob("*.log"))


class Worker:
    """Stands between a member's daemon and its worker, to hold up or change its values."""

    def __init__(self, member, hold_after=None, change=lambda words: words):
        """`hold_after` is the number of sums in the current round's log from which it waits for `release`."""
        self.calls, self.is_held, self.release = 0, asyncio.Event(), asyncio.Event()
        self._member, self._hold_after, self._change = member, hold_after, change
        learner = member.up.training._chained.services.learner
        self._contribute, learner.contribute = learner.contribute, self.contribute

    async def contribute(self, job, *arguments, **options):
        self.calls += 1
        number = on_ledger(self._member, job.hex()).training_round
        (log,) = (path for path in logs_of(self._member) if path.stem.endswith(f"-{number}"))
        if self._hold_after is not None and log.stat().st_size >= self._hold_after * RECORD_BYTES:
            self.is_held.set()
            await self.release.wait()
        result = await self._contribute(job, *arguments, **options)
        return replace(result, words=self._change(result.words))


async def held_job(network, worker, rounds=20):
    await network.approve(id_ := await network.propose(tree_job(rounds=rounds, held_out=False)))
    await network.cluster.until(worker.is_held.is_set, 120)
    return id_


def assert_centralized(network, job):
    assert job["state"] == "done", job["reason"]
    model = Path(job["model_path"]).read_bytes()
    assert open_model(model)[1] == trained_locally(model, list(network.files.values()))


@pytest.mark.tier("release")
async def test_a_job_needs_few_blocks_and_reports_its_sums(tmp_path):
    async with tree_members(tmp_path) as network:
        worker = Worker(m1 := network.cluster["m1"])
        job = await network.run(tree_job(rounds=100, held_out=False))

        assert_centralized(network, job)
        assert job["training_round"] == job["model_round"] == worker.calls > 100
        assert not (await network.clients["m1"].models.remove(job["id"])).exists()
        assert await network.clients["m1"].models.restore(job["id"]) == Path(job["model_path"])
        assert (m1.height - on_ledger(m1, job["id"]).started) / worker.calls <= 0.2
        page = write_card(network.cluster.genesis, m1.up.store.state, m1.up.store.chain, bytes.fromhex(job["id"]))
        (card := tmp_path / "card.html").write_text(page)
        assert verify_card(card, network.cluster.genesis, Path(job["model_path"])).model_round == worker.calls
        assert f"{worker.calls} exact sums" in page
        members = network.cluster.running
        await network.cluster.until(
            lambda: {path.suffix for member in members for path in member.folder.inputs.iterdir()} == set()
        )


@pytest.mark.tier("release")
async def test_the_model_survives_a_missing_link_a_new_node_key_and_a_crash(tmp_path):
    async with tree_members(tmp_path, 4) as network:
        cluster, m1 = network.cluster, network.cluster["m1"]
        cluster.memory.block("m3", "m4", control=True, bulk=True)
        id_ = await held_job(network, Worker(cluster["m2"], hold_after=3))
        await cluster.until(lambda: m1.up.backend.jobs(bytes.fromhex(id_))[0]["awaited"] == ["m2"])

        m1.keys.take([held_key(KeyName.NODE, 2, b"n" * 32)])
        key, body = PublicKey(Ed25519Signer(b"n" * 32).public_key), m1.card.body
        card = sign_card(m1.organisation, replace(body, sequence=body.sequence + 1, node_key=key))
        assert (await m1.submit("membership", "present", encode(Present(card, None)))).receipt.accepted
        await network.restart("m2")

        assert_centralized(network, await network.ended(id_))
        assert cluster.memory.moved("m3", "m4").bulk == 0
        assert m1.up.training._chained.node_keys()["m1"] == key


@pytest.mark.tier("release")
async def test_two_members_exchange_sums_that_exceed_a_message(tmp_path):
    columns = [{"kind": "numeric", "name": f"x{at}"} for at in range(24)]
    recipe = tree_recipe(max_depth=7, max_bin=256) | {"columns": columns}
    async with tree_members(tmp_path, 2) as network:
        for seed, file in enumerate(network.files.values()):
            rows = ([*((row * (2 * at + 3) + seed) % 2003 for at in range(24)), row % 2] for row in range(7, 2007))
            lines = [[*(column["name"] for column in columns), "late"], *rows]
            file.write_text("".join(",".join(map(str, line)) + "\n" for line in lines))
        sizes = []
        Worker(network.cluster["m1"], change=lambda words: sizes.append(len(words)) or words)

        job = await network.run(tree_job(rounds=1, recipe=recipe, aggregation={"secure": False}))

        assert_centralized(network, job)
        assert max(sizes) / 2 > PIECE_BYTES


async def test_a_peer_that_forces_a_repeat_from_another_state_gets_no_second_answer(tmp_path):
    async with tree_members(tmp_path) as network:
        peer = network.cluster["m3"]
        id_ = await held_job(network, Worker(peer, hold_after=3))

        await network.cluster.kill("m3")
        for log in logs_of(peer):
            log.write_bytes(b"")
        await network.cluster.restart("m3")
        steering = Worker(peer, change=lambda words: bytes([words[0] ^ 1]) + words[1:])
        job = await network.ended(id_)

        assert job["reason"] in ("m1 left: repeated-sum-differs", "m2 left: repeated-sum-differs")
        assert "a participant changed its values" in job["notes"][0]
        assert steering.calls == 2


async def test_a_member_that_is_restored_with_an_old_log_leaves(tmp_path):
    async with tree_members(tmp_path, 4) as network:
        member = network.cluster["m4"]
        id_ = await held_job(network, Worker(member, hold_after=3))
        await network.cluster.kill("m4")

        member.folder.votes.unlink()
        await network.cluster.restart("m4")
        restored = Worker(member)
        job = await network.ended(id_)

        assert (job["reason"], restored.calls) == ("m4 left: input-lost", 0)
        assert "restored from a backup" in member.up.training.status()["trouble"]


async def test_a_withdrawal_stops_the_next_sum_while_the_ledger_is_stalled(tmp_path):
    async with tree_members(tmp_path) as network:
        cluster = network.cluster
        others = [Worker(cluster[org]) for org in ("m1", "m2")]
        id_ = await held_job(network, worker := Worker(cluster["m3"], hold_after=3))
        await cluster.until(lambda: all(other.calls == worker.calls for other in others))
        for org in ("m1", "m2"):
            cluster.memory.block(org, "m3", control=True, bulk=False)
        size = sum(log.stat().st_size for log in logs_of(cluster["m3"]))

        leaving = asyncio.create_task(network.clients["m3"].jobs.leave(id_))
        await cluster.until(lambda: cluster["m3"].up.training._stop_of(on_ledger(cluster["m3"], id_)) is not None)
        worker.release.set()
        await cluster.until(lambda: id_ in cluster["m3"].up.training.status()["failing_jobs"])
        assert on_ledger(cluster["m1"], id_).active
        assert sum(log.stat().st_size for log in logs_of(cluster["m3"])) == size

        for org in ("m1", "m2"):
            cluster.memory.unblock(org, "m3")
        await leaving
        assert (await network.ended(id_))["reason"] == "m3 left"
        assert [other.calls for other in others] == [worker.calls] * 2
