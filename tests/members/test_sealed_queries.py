"""Queries over sealed chained sums on whole members: cost, restarts, vetoes, noise and a dishonest last sender."""

import asyncio
import hashlib
import shutil
from dataclasses import replace

import numpy as np
import pytest

from node.analytics.errors import Blocked, Rule
from node.analytics.spec.descriptive import Crosstab
from node.analytics.spec.formula.models import glm_query
from node.analytics.sums.state import Transcript, encode_state
from node.app.consent.exits.job_gate import OTHER_SEAL, JobGate
from node.base.codec import decode
from node.base.ports import PeerRefused
from node.core.averaging.chained import Advance, Contribute, Store
from node.core.averaging.chained.sealed import SealedAttempt
from node.core.permits.slots import SealSlot
from node.edge.rpc import OperatorRefusal
from node.engine.training import chained
from node.engine.training.algorithms.statistics import Statistics
from node.engine.training.files import model_path
from node.engine.training.requests import ChainRequest, ModelRequest
from node.ledger.contracts import training
from node.ledger.contracts.studies import AddLevels
from node.ledger.contracts.studies.store import levels_key
from node.ledger.contracts.training.exact_types import QUERY_WAIT_MS
from node.ledger.contracts.training.state_keys import job_key, round_key
from node.ledger.contracts.training.types import Job
from tests.members import test_private_studies as private
from tests.tools.forgery import forging
from tests.tools.inline_statistics import inline_statistics, statistics_processes  # noqa: F401
from tests.tools.study_cluster import ANALYST, PLAN, WAIT_S, Hold, rows_of, study_cluster, write_rows
from tests.tools.variants import in_release

pytestmark = pytest.mark.usefixtures("inline_statistics")

BLOCKS_MAX = 7


def seals(net, org, query):
    """The digests in a member's journal for the query's sums."""
    journal = net.cluster[org].up.journal.read()
    releases = (journal.release(SealSlot(query, sums + 1).key) for sums in range(32))
    return [release.digest for release in releases if release is not None]


def hold_seal(monkeypatch, org, sums, *, after):
    """Stop a member once, before or after it records a seal. Its seed is still closed, and the others' are open."""
    hold, release_seal = Hold(), JobGate.release_seal

    async def held(self, job, number, sealed):
        is_due = (self.gate.org, number) == (org, sums) and not hold.reached.is_set()
        if after or not is_due:
            await release_seal(self, job, number, sealed)
        if is_due:
            hold.reached.set()
            await hold.released.wait()

    monkeypatch.setattr(JobGate, "release_seal", held)
    return hold


async def until_sealed(net, hold, query, orgs, count):
    await net.cluster.until(
        lambda: hold.reached.is_set() and all(len(seals(net, org, query)) == count for org in orgs), WAIT_S
    )


@pytest.mark.usefixtures("statistics_processes")
async def test_a_regression_takes_at_most_seven_blocks():
    async with study_cluster(4, analyst=False) as net:
        await net.start()
        query = await net.ask(glm_query("disease ~ age + sex", net.plans[net.id][0], family="binomial"))

        result = (await net.result(query))["result"]

        job = net.job(query)
        assert net.cluster["m1"].height - job.proposed + 1 <= BLOCKS_MAX
        assert (result["rows"], result["converged"], job.training_round) == (300, True, 1)
        assert len(seals(net, "m1", query)) == job.sums == (await net.ended(query))["round"] > BLOCKS_MAX / 2
        assert seals(net, "m1", query) == seals(net, "m4", query)
        await net.cluster.until(lambda: not any(map(net.sealed, net.cluster.members)), WAIT_S)


@pytest.mark.tier("release")
async def test_a_query_continues_after_each_checkpoint(monkeypatch):
    monkeypatch.setattr(chained, "QUERY_CHECKPOINT_AFTER_MS", 0)
    async with study_cluster(2) as net:
        await net.start()
        query = await net.ask()

        assert (await net.result(query))["result"]["rows"] == 130
        assert net.job(query).training_round == net.job(query).sums == 2


@pytest.mark.parametrize(("owners", "sums", "after"), [in_release(3, 0, True), (3, 1, False), (2, 1, True)])
async def test_a_restarted_owner_repeats_its_words_and_reaches_the_same_seal(monkeypatch, owners, sums, after):
    hold = hold_seal(monkeypatch, "m1", sums, after=after)
    async with study_cluster(owners) as net:
        await net.start()
        query = await net.ask(glm_query("age ~ sex", net.plans[net.id][0]))
        await until_sealed(net, hold, query, ["m2"], sums + 1)
        await net.cluster.until(lambda: net.read("m2", "query", query=query.hex())["awaited"] == ["m1"], WAIT_S)

        await net.cluster.kill("m1")
        await net.cluster.restart("m1")

        assert (await net.result(query))["result"]["rows"] == {2: 130, 3: 210}[owners]


async def test_a_repeat_of_real_sums_has_the_same_dither():
    async with study_cluster() as net:
        await net.start()
        hold, query = net.hold_sum("m1", skip=3), await net.ask(glm_query("age ~ sex", net.plans[net.id][0]))
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        await net.cluster.kill("m1")
        await net.cluster.restart("m1")

        assert (await net.result(query))["result"]["rows"] == 210


@pytest.mark.tier("release")
async def test_owners_that_cannot_reach_each_other_sum_through_a_relay():
    def is_cut(source, target, _kind):
        return is_started and {source, target} == {"m1", "m2"}

    is_started = False
    async with study_cluster(3, refuses=is_cut) as net:
        await net.start(owners=("m1", "m2"))
        is_started = True

        assert (await net.run())["result"]["rows"] == 130


async def test_the_analyst_gets_neither_the_sums_nor_an_intermediate_state():
    async with study_cluster() as net:
        await net.start()
        hold, query = net.hold_sum("m2", skip=1), await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        request = ChainRequest(query, 1, bytes(16), b"", 0, 10)

        assert await net.fetch("m2", "m1", request)
        with pytest.raises(PeerRefused, match="only the job's participants"):
            await net.fetch(ANALYST, "m1", request)
        with pytest.raises(PeerRefused, match="only the final state"):
            await net.fetch(ANALYST, "m1", ModelRequest(query, 0, net.job(query, "m1").model))
        for path in net.cluster["m1"].folder.inputs.iterdir():
            assert encode_state(Transcript()) not in path.read_bytes()


@pytest.mark.parametrize("owners", [2, in_release(3)])
async def test_a_last_sender_that_restarts_cannot_erase_a_veto(monkeypatch, capsys, owners):
    """m2 reads the total with m1's veto, withholds its opening, and then cancels the total."""
    read, totals = asyncio.Event(), []
    send_openings, unseal, send_parts = SealedAttempt.send_openings, SealedAttempt.unseal, SealedAttempt.send_parts

    def withholding(self):
        sends = send_openings(self)
        return [] if self._setup.org == "m2" and not totals else sends

    def reading(self):
        totals.append((self._setup.org, unseal(self).copy()))
        read.set()
        return totals[-1][1]

    def cancelling(self, words):
        if self._setup.org == "m2" and totals:
            words -= totals[0][1]
        return send_parts(self, words)

    async with study_cluster(owners) as net:
        write_rows(net.cluster["m1"], rows_of("m1")[:6])
        await net.start({"per_site_rules": True})
        model = glm_query("age ~ sex + disease", net.plans[net.id][0])
        vetoed = await net.ended(await net.ask(model))
        assert (vetoed["state"], vetoed["round"]) == ("withheld", 1)
        monkeypatch.setattr(SealedAttempt, "send_openings", withholding)
        monkeypatch.setattr(SealedAttempt, "unseal", reading)
        monkeypatch.setattr(SealedAttempt, "send_parts", cancelling)
        query = await net.ask(model)
        await asyncio.wait_for(read.wait(), WAIT_S)
        recorded = seals(net, "m1", query)

        await net.cluster.kill("m2")
        monkeypatch.setattr(JobGate, "release_seal", ignoring_at("m2", JobGate.release_seal))
        next(net.cluster["m2"].folder.inputs.glob(f"{query.hex()[:16]}-sums-1.log")).write_bytes(b"")
        await net.cluster.restart("m2")

        assert (await net.ended(query))["state"] == "failed"
        assert net.job(query).left_out[0].org != "m2"
        assert OTHER_SEAL in capsys.readouterr().out
        assert ([org for org, _ in totals], seals(net, "m1", query)) == (["m2"], recorded)


async def test_a_round_that_a_forged_ledger_copies_to_another_key_runs_once(tmp_path, monkeypatch):
    """Two chains would each draw noise, and send it under the same self mask."""
    rounds, run, released = [], chained.ChainedSums.run, asyncio.Event()

    async def running(self, step, reported):
        rounds.append(self.services.org)
        await released.wait()
        return await run(self, step, reported)

    monkeypatch.setattr(chained.ChainedSums, "run", running)
    async with study_cluster(2) as net:
        await private.start(net, tmp_path)
        draws = private.count_draws(net, "m1")
        query = await net.ask(private.COUNT)
        await net.cluster.until(lambda: len(rounds) == 2 and net.job(query).training_round == 1, WAIT_S)

        with forging(net.cluster, ANALYST) as forger:
            await forger.write({f"training/{round_key(query, 0)}": net.job(query).current})
            released.set()
            assert (await net.ended(query))["state"] == "done"

        assert (sorted(rounds), len(draws)) == (["m1", "m2"], 1)


async def test_a_forged_round_cannot_open_a_sum_again(tmp_path, monkeypatch, capsys):
    """A crash leaves a stored state without a logged checkpoint. The repeat passes it, and the ledger returns to it."""
    perform, stored, stalled, opened = chained.ChainedSums._perform, {}, set(), []

    async def performing(self, step, links, effect):
        org, number = self.services.org, step.record.training_round
        if isinstance(effect, Contribute) and (number, effect.sums) == (1, 2):
            stalled.add(org)
            await asyncio.Event().wait()
        if isinstance(effect, Advance):
            opened.append(number)
        outcome = await perform(self, step, links, effect)
        if isinstance(effect, Store) and org not in stored:
            stored[org] = chained.digest_of(effect.state)
            await asyncio.Event().wait()
        return outcome

    monkeypatch.setattr(chained.ChainedSums, "_perform", performing)
    monkeypatch.setattr(chained, "QUERY_CHECKPOINT_AFTER_MS", 0)
    monkeypatch.setattr(JobGate, "release_seal", ignoring_at("m2", JobGate.release_seal))
    async with study_cluster(2) as net:
        await private.start(net, tmp_path)
        model = glm_query("age ~ sex", net.plans[net.id][0])
        query = await net.ask(model.model_copy(update={"cost": private.LIMIT // 2}))
        await net.cluster.until(lambda: len(stored) == 2, WAIT_S)
        monkeypatch.setattr(chained, "QUERY_CHECKPOINT_AFTER_MS", 1_000 * WAIT_S)
        for change in (net.cluster.kill, net.cluster.restart):
            for org in net.owners:
                await change(org)
        await net.cluster.until(lambda: len(stalled) == 2, WAIT_S)
        recorded = seals(net, "m1", query)

        with forging(net.cluster, ANALYST) as forger:
            key = f"training/{job_key(query)}"
            job = replace(decode(Job, forger.state.get(key.encode())), training_round=2, model=stored["m1"])
            record = replace(net.job(query).current, training_round=2, base=stored["m1"])
            await forger.write({key: job, f"training/{round_key(query, 2)}": record})
            assert (await net.ended(query))["state"] == "failed"

        assert OTHER_SEAL in capsys.readouterr().out
        assert (set(opened), len(recorded), seals(net, "m1", query)) == ({1}, 2, recorded)


def ignoring_at(org, release_seal):
    async def release(self, *arguments):
        if self.gate.org != org:
            await release_seal(self, *arguments)

    return release


async def test_a_forged_ledger_cannot_relabel_a_total_that_an_owner_has_read(monkeypatch):
    columns = PLAN["columns"] | {"sex": {"kind": "categorical", "levels": ("F", "M"), "open": True}}
    async with study_cluster(2) as net:
        write_rows(net.cluster["m2"], [(*row[:2], "D" if row[0] < 30 else row[2], row[3]) for row in rows_of("m2")])
        study = await net.propose({"disclosure": "exact", "columns": columns})
        for org in net.owners:
            await net.approve(org, choices={"accept_exact": True}, accept=["levels-published"])
        table = Crosstab(row="sex", column="disease")
        honest = await net.result(first := await net.ask(table))
        sums = net.job(first).sums
        hold = hold_seal(monkeypatch, "m2", sums - 1, after=True)
        query = await net.ask(table)
        await until_sealed(net, hold, query, ["m1"], sums)

        with forging(net.cluster, ANALYST) as forger:
            key = f"studies/{levels_key(study, 'm2')}"
            await forger.write({key: AddLevels(study, (("sex", "X"),))})
            hold.released.set()
            await net.ended(query)
            await forger.write({key: AddLevels(study, (("sex", "D"),))})

        assert (await net.result(query))["result"] == honest["result"]


async def test_an_owner_shows_only_the_result_that_it_has_computed():
    async with study_cluster(2) as net:
        await net.start()
        query = await net.ask()
        await net.ended(query)
        number = net.job(query).training_round
        own, other = (model_path(net.cluster[org].folder.models, query, number) for org in net.owners)
        assert (await net.calls("m1").result(query))["result"]["rows"] == 130
        computed = own.read_bytes()
        other.write_bytes(computed.replace(b"130", b"999"))
        forged = hashlib.sha256(other.read_bytes()).digest()

        with forging(net.cluster, ANALYST) as forger:
            await forger.change(f"training/{job_key(query)}", Job, model=forged)
            await forger.change(f"training/{round_key(query, number)}", training.TrainingRound, model=forged)

        with pytest.raises(OperatorRefusal, match="a result that this member has not computed"):
            await net.calls("m1").result(query)
        assert own.read_bytes() == computed


async def test_a_site_leaves_if_a_total_lacks_its_words(monkeypatch):
    """m2 guesses m1's words before the sum, which sealing cannot prevent."""
    words, guessed = Statistics.words, asyncio.get_running_loop().create_future()

    async def cancelling(self, state, site):
        own = await words(self, state, site)
        if bytes(state.body) == encode_state(Transcript()):
            return own
        if site.org == "m1":
            guessed.set_result(own)
            return own
        return -await guessed

    monkeypatch.setattr(Statistics, "words", cancelling)
    async with study_cluster(2) as net:
        await net.start()

        summary = await net.ended(await net.ask())

        assert summary["state"] == "failed"
        assert summary["reason"].endswith("left: computation-failed")


async def test_a_site_that_vetoes_a_later_sum_sends_nothing_for_it():
    async with study_cluster() as net:
        await net.start()
        data, computed = net.calls("m1").data, []
        contribute = data.contribute

        async def veto_the_second_sum(*arguments, **options):
            computed.append(await contribute(*arguments, **options))
            if len(computed) > 1:
                raise Blocked(Rule.WEIGHTS, "This site vetoes the round.")
            return computed[0]

        data.contribute = veto_the_second_sum
        query = await net.ask()

        summary = await net.ended(query)

        assert (summary["state"], summary["rule"]) == ("failed", "effective-rows")
        assert [len(seals(net, org, query)) for org in net.owners] == [1, 1, 1]


async def test_a_site_never_contributes_from_a_state_that_only_the_others_have(monkeypatch):
    async with study_cluster(analyst=False) as net:
        await net.start()
        honest, after_sum = net.calls("m1").data, Statistics.after_sum

        def steered(self, *arguments):
            state = after_sum(self, *arguments)
            return state if self._rows is honest else replace(state, header=state.header + b"per-site rules\n")

        monkeypatch.setattr(Statistics, "after_sum", steered)
        query = await net.ask()

        assert (await net.ended(query))["state"] == "failed"
        assert len(seals(net, "m1", query)) == 1


async def test_a_ledger_that_is_set_back_does_not_replace_a_lost_log():
    async with study_cluster(3) as net:
        await net.start(owners=("m1", "m2"))
        committing, summing = net.hold("m2", "commit"), net.hold_sum("m2", skip=1)
        query = await net.ask()
        await net.cluster.until(lambda: net.job(query).active and committing.reached.is_set(), WAIT_S)
        with forging(net.cluster, ANALYST) as forger:
            before = forger.entries("training")
            key = f"training/round/{query.hex()}/"
            first = next(name for name in before if name.startswith(key))
            before[first] = replace(net.job(query).current, commitments=())
            committing.released.set()
            await until_sealed(net, summing, query, ["m1"], 1)
            await net.cluster.kill("m1")
            next(net.cluster["m1"].folder.inputs.glob("*-sums-1.log")).unlink()
            await forger.reset(before, "training")

            await net.cluster.restart("m1")
            draws = private.count_draws(net, "m1")
            summary = await net.ended(query)

        assert (summary["reason"], draws) == ("m1 left: computation-failed", [])


@pytest.mark.tier("release")
async def test_a_query_that_waits_for_sums_ends_after_ten_minutes():
    async with study_cluster() as net:
        await net.start()
        hold, query = net.hold_sum("m2", skip=1), await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        await net.cluster.kill("m2")

        net.cluster.clock.ahead_ms = 2 * QUERY_WAIT_MS

        assert (await net.ended(query))["reason"] == "waited ten minutes for the owners' sums"
        await net.cluster.restart("m2")
        await net.cluster.until(lambda: not any(map(net.sealed, net.cluster.members)), WAIT_S)


@pytest.mark.parametrize("owners", [2, in_release(3)])
async def test_a_private_query_draws_its_noise_once_across_restarts(tmp_path, monkeypatch, owners):
    hold = hold_seal(monkeypatch, "m1", 0, after=False)
    async with study_cluster(owners) as net:
        await private.start(net, tmp_path)
        before, other = private.count_draws(net, "m1"), private.count_draws(net, "m2")
        query = await net.ask(private.COUNT)
        await until_sealed(net, hold, query, ["m2"], 1)

        await net.cluster.kill("m1")
        await net.cluster.restart("m1")
        after = private.count_draws(net, "m1")

        result = (await net.result(query))["result"]
        assert abs(result["count"] - owners * private.ROWS) < 7 * result["noise_sd"]
        assert (len(before), len(after), len(other), private.spent(net)) == (1, 0, 1, private.COUNT.cost)
        await net.cluster.until(lambda: not any(map(net.sealed, net.cluster.members)), WAIT_S)


@pytest.mark.parametrize("lost", ["*-words-*", "*-sums-1.log"], ids=["words", "log"])
async def test_a_private_query_sends_no_second_noise_after_a_file_is_lost(tmp_path, monkeypatch, lost):
    hold, sent, send_parts = hold_seal(monkeypatch, "m1", 0, after=False), [], SealedAttempt.send_parts

    def recording(self, words):
        if self._setup.org == "m1":
            sent.append(words.tobytes())
        return send_parts(self, words)

    monkeypatch.setattr(SealedAttempt, "send_parts", recording)
    async with study_cluster(2) as net:
        await private.start(net, tmp_path)
        query = await net.ask(private.COUNT)
        await until_sealed(net, hold, query, ["m2"], 1)
        await net.cluster.kill("m1")

        next(net.cluster["m1"].folder.inputs.glob(lost)).unlink()
        await net.cluster.restart("m1")

        summary = await net.ended(query)
        assert (summary["reason"], summary["refunded"]) == ("m1 left: computation-failed", False)
        assert len(set(sent)) == 1


async def test_cancelling_a_private_query_keeps_its_charge_and_the_next_draws_new_noise(tmp_path, monkeypatch):
    hold = hold_seal(monkeypatch, "m2", 0, after=True)
    async with study_cluster(2) as net:
        await private.start(net, tmp_path)
        draws, query = private.count_draws(net, "m1"), await net.ask(private.COUNT)
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        await net.submit(net.analyst, training.CONTRACT, "end-query", training.EndQuery(query))
        await net.result(await net.ask(private.COUNT, repeats=1))

        assert ((await net.ended(query))["refunded"], private.spent(net)) == (False, 2 * private.COUNT.cost)
        assert not np.array_equal(*draws)


async def test_an_owner_whose_journal_is_older_than_its_approval_leaves(tmp_path):
    async with study_cluster(2) as net:
        await net.start()
        path = net.cluster["m1"].folder.permits
        shutil.copy(path, tmp_path / "journal")
        hold, query = net.hold_sum("m2", skip=1), await net.ask()
        await until_sealed(net, hold, query, ["m1"], 1)
        await net.cluster.kill("m1")
        shutil.copy(tmp_path / "journal", path)

        await net.cluster.restart("m1")

        assert (await net.ended(query))["reason"] == "m1 left: computation-failed"
        assert seals(net, "m1", query) == []
