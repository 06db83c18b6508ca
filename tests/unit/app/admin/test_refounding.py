"""`lepton network refound` on stopped folders: what carries over, founders that cheat, backups and interruptions."""

import asyncio
import json
import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from node.app.admin.key_rotation import rotate_keys
from node.app.daemon.joining.roster import read_roster
from node.app.folder.lock import exclusive_lock
from node.app.folder.settings import Folder
from node.base.codec import decode, encode
from node.base.errors import EXPLAINED
from node.base.ports import Silence
from node.base.types import (
    ZERO_DIGEST,
    Certificate,
    PeerMessage,
    PreparedBlock,
    genesis_signing_bytes,
)
from node.cli.main import lepton
from node.edge.storage import FileVoteLog, KeyName, SqliteReader, read_genesis, sign_card, write_genesis_draft
from node.edge.storage.refounding import read_record, take_snapshot, write_record
from node.ledger import protocol
from node.ledger.contracts import membership, privacy, resources, sharing, studies, tasks, training
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.errors import RefoundingRefused
from node.ledger.overlay import Overlay
from node.ledger.refounding.carry import RULES
from node.ledger.refounding.record import Endorsement, Record, block_signing_bytes, verify_record
from node.ledger.refounding.successor import derive_successor
from node.ledger.snapshot import Chunk
from node.ledger.system import last_set_change
from tests.tools import ROOT
from tests.tools.stopped_network import PASSPHRASE, StoppedNetwork
from tests.tools.variants import in_release, sample

pytestmark = pytest.mark.tier("ci")

TRIO = ("ada", "bob", "cid")
DAY_MS = 86_400_000


def invoke(folder, *words):
    return CliRunner().invoke(lepton, ["--dir", str(folder), *map(str, words)])


def run(folder, *words):
    done = invoke(folder, *words)
    assert done.exit_code == 0, f"{done.exception!r} {done.output}"
    return done.stdout


def error_of(folder, *words):
    done = invoke(folder, *words)
    assert isinstance(done.exception, EXPLAINED), f"{done.exception!r} {done.output}"
    return str(done.exception)


def step(root, org, *words, file="file"):
    return json.loads(run(root / org, "network", "refound", root / file, *words, "--yes", "--json"))


def refusal(root, org, *words, file="file"):
    """The error of a step, which must leave the member's folder and the file as they were."""
    before = contents(root)
    message = error_of(root / org, "network", "refound", root / file, *words, "--yes")
    assert contents(root) == before
    return message


def contents(root):
    files = (path for path in root.rglob("*") if path.is_file() and not path.name.endswith(("-shm", "-wal", ".lock")))
    # Opening a vote log cuts off its preallocated zeros.
    return {path: path.read_bytes().rstrip(b"\0") for path in files}


def refound(root, first, *others, file="file"):
    """Pass the file round until all have installed the successor. Returns the last result."""
    step(root, first, *(word for org in others for word in ("--with", org)), file=file)
    return [step(root, org, file=file) for org in (*others, first, *others, first, *others)][-1]


def state_of(folder):
    with closing(SqliteReader(Folder(folder).ledger, frozen=True)) as reader:
        return dict(reader.scan(b""))


def snapshot_of(folder):
    with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
        return take_snapshot(reader, folder.root)


def set_budget(net, org, limit):
    net.call(org, privacy.NAME, "set-budget", privacy.SetBudget(f"{org}/rows", limit, "1e-05"))


def keep_silent(net, org, silence):
    async def write():
        votes = FileVoteLog.open(net.folder(org).votes, net.genesis.body.digest)
        await votes.keep_silent(silence)
        await votes.close()

    asyncio.run(write())


@pytest.fixture
def net(tmp_path):
    network = StoppedNetwork(tmp_path / "net", TRIO)
    # Opening a ledger takes longer than a block, so each gets all blocks at once.
    network.storing = []
    for org in TRIO:
        network.call(org, sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
        set_budget(network, org, 1_000)
    for org in TRIO:
        network._store(org, network._history)
        network.storing.append(org)
    return network


def test_founders_get_one_new_roster_code_without_an_earlier_header(net):
    def code_at(org):
        folder = net.folder(org)
        with closing(SqliteReader(folder.ledger, frozen=True)) as ledger:
            assert last_set_change(ledger) is None
            return read_roster(read_genesis(folder.genesis).body.digest, ledger, ledger)["code"]

    before = code_at("ada")

    refound(net.folder("ada").root.parent, "ada", "bob")

    assert code_at("ada") == code_at("bob") != before


def test_every_contract_has_a_rule():
    assert set(RULES) == set(CONTRACTS)


def test_unknown_privacy_entries_are_kept_and_those_of_an_unknown_contract_stop_the_refounding(net):
    state = Overlay(net.state)
    state.put(b"privacy/later/ada/rows", b"7")
    arguments = net.genesis.body, net.last.block.header, state, ("ada", "bob")

    assert (b"privacy/later/ada/rows", b"7") in derive_successor(*arguments).writes.state
    state.put(b"notices/notice/ada", b"")
    with pytest.raises(RefoundingRefused, match="no rule to carry over b'notices/"):
        derive_successor(*arguments)


def test_only_open_work_ends(tmp_path):
    net = StoppedNetwork(tmp_path, (*TRIO, "dot", "eve"))
    net.call("ada", sharing.NAME, "register", sharing.Register("rows", ZERO_DIGEST))
    amount = resources.Amount(1, 1)
    for org in ("ada", "eve"):
        net.call(org, resources.NAME, "offer", resources.Offer(amount, amount, 3_600_000))
    task = tasks.Propose("sum", ZERO_DIGEST, ZERO_DIGEST, 9, (), "", amount, 3_600_000, 3_600_000)
    task_id = net.call("bob", tasks.NAME, "propose", task)
    job = net.call("bob", training.CONTRACT, "propose", training.JobTerms("risk", "tests", (), 1, 1, b""))
    motion = membership.Remove("eve")
    net.call("bob", membership.NAME, "support", membership.Support(motion))
    before = state_of(tmp_path / "ada")

    result = refound(tmp_path, *TRIO)

    assert result["not_carried"] == [
        "the membership of dot, whose name stays reserved",
        "the membership of eve, whose name stays reserved",
        f"motion {membership.motion_id(motion).hex()[:8]}",
        "the resource offer of eve",
        f"task {task_id.hex()[:8]} (sum)",
        f"proposed job {job.hex()[:8]} (risk)",
    ]
    after = state_of(tmp_path / "cid")
    changed = {"/".join(key.decode().split("/")[:2]) for key, _ in before.items() ^ after.items()}
    assert changed == {
        *(f"membership/{name}" for name in ("absent", "epoch", "motion", "opened", "standing")),
        *(f"sys/{name}" for name in ("head", "members", "predecessor", "set")),
        *("resources/offer", "tasks/active", "tasks/capped", "tasks/progress", "training/job"),
    }
    net.resume_from("ada", TRIO)
    net.call("ada", training.CONTRACT, "approve", training.Approve(job, ZERO_DIGEST, 1, ()), "wrong-state")


def test_a_private_query_that_never_started_is_not_refunded_and_binds_the_amendment(net):
    def activate(owners, amends=None):
        terms = studies.StudyTerms("heart", "tests", owners, ("ada",), ("count",), 9, until_ms, b"plan", amends=amends)
        id_ = net.call("ada", studies.CONTRACT, "propose-private", private := studies.PrivateTerms(terms, limit))
        for org in owners:
            used = (training.Used(f"{org}/rows", 1, None),)
            net.call(org, studies.CONTRACT, "approve", studies.Approve(id_, ZERO_DIGEST, 10, used))
        return id_, private

    def ask(study, cost, code="ok"):
        return net.call("ada", studies.CONTRACT, "ask-private", studies.AskPrivate(study, "count", 1, b"", cost), code)

    limit, until_ms = studies.PrivacyLimit(500, None), net.last.block.header.time_ms + DAY_MS
    study, _ = activate(TRIO)
    query = ask(study, 400)

    result = refound(net.root, "ada", "bob")

    net.resume_from("ada", ("ada", "bob"))
    assert [privacy.spent(net.state, f"{org}/rows") for org in TRIO] == [400] * 3
    assert not any(b"refundable" in key for key in state_of(net.root / "ada"))
    assert f"proposed query {query.hex()[:8]} (count), whose privacy cost is not refunded" in result["not_carried"]
    amendment, proposal = activate(("ada", "bob"), study)
    lower = studies.PrivateTerms(replace(proposal.terms, amends=amendment), studies.PrivacyLimit(399, None))
    net.call("ada", studies.CONTRACT, "propose-private", lower, "below-spent")
    ask(amendment, 101, "over-limit")
    ask(amendment, 100)


@pytest.mark.parametrize("order", [("ada", "bob"), in_release(("bob", "ada"))])
def test_the_successor_follows_the_highest_block_of_any_founder(net, order):
    net.storing = ["bob", "cid"]
    set_budget(net, "cid", 5)
    net.storing = ["cid"]
    last = net.last.block
    set_budget(net, "cid", 4)

    result = refound(net.root, *order)

    predecessor = read_genesis(net.folder("ada").genesis).body.predecessor
    assert (result["height"], predecessor.block) == (last.header.height, last.digest)
    assert state_of(net.root / "ada") == state_of(net.root / "bob")
    net.resume_from("ada", ("ada", "bob"))
    assert privacy.budget(net.state, "cid/rows").limit == 5
    assert result["not_carried"] == ["the membership of cid, whose name stays reserved"]
    assert step(net.root, "cid", file="ada/genesis.json")["not_carried"] == ["block 8 (privacy.set-budget by cid)"]


def test_a_block_that_is_only_in_the_vote_log_is_listed_and_a_later_one_needs_acceptance(net):
    def log(org, block):
        async def append():
            votes = FileVoteLog.open(net.folder(org).votes, block.header.chain)
            prepared = PreparedBlock(block, Certificate(block.header.height, 0, block.digest, ()))
            await votes.append(block.header.height, [encode(prepared, PeerMessage)])
            await votes.close()

        asyncio.run(append())

    net.storing = []
    log("ada", net.extend(net.sign("cid", privacy.NAME, "remove-budget", privacy.RemoveBudget("cid/rows"))).block)
    log("bob", net.build().block)
    first = step(net.root, "ada", "--with", "bob")

    assert first["not_carried"][-1].startswith("block 7 (privacy.remove-budget by cid), which this member voted for")
    assert "voted at height 8, so final blocks after block 6 would be lost" in refusal(net.root, "bob")
    assert step(net.root, "bob", "--accept-fork")["state"] == "signed"
    assert step(net.root, "ada")["state"] == "installed"


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        in_release((), "takes 2 of the 3 members"),
        (("--accept-fork",), "takes 2 of the 3 members"),
        (("--with", "ada"), "takes 2 of the 3 members"),
        in_release(("--with", "eve"), "'eve' is not a member"),
        (("--with", "bob", "--with", "cid"), "are a quorum"),
    ],
)
def test_the_founders_must_be_a_majority_and_no_quorum(net, words, expected):
    assert expected in refusal(net.root, "ada", *words)


def test_half_of_four_members_cannot_refound(tmp_path):
    net = StoppedNetwork(tmp_path, (*TRIO, "dot"))
    net.extend()

    assert "takes 3 of the 4" in refusal(tmp_path, "ada", "--with", "bob", "--accept-fork")


def test_nothing_happens_without_confirmation_or_beside_a_daemon(net):
    words = ["--dir", str(net.root / "ada"), "network", "refound", str(net.root / "file"), "--with", "bob"]

    declined = CliRunner().invoke(lepton, words, input="n\n")
    with exclusive_lock(net.folder("ada")):
        assert "stop it first" in refusal(net.root, "ada", "--with", "bob")

    assert "Does not carry over: the membership of cid" in declined.output
    assert "cancelled" in str(declined.exception)
    assert not net.folder("ada").retired.exists()


def test_a_false_state_is_refused(net):
    step(net.root, "ada", "--with", "bob")
    record = read_record(net.root / "file")
    entries = decode(Chunk, record.snapshot.chunks[0]).entries
    without_budgets = Chunk(tuple(entry for entry in entries if not entry.key.startswith(b"privacy/budget/bob")))
    write_record(
        net.root / "file", replace(record, snapshot=replace(record.snapshot, chunks=(encode(without_budgets),)))
    )

    assert "a chunk does not match" in refusal(net.root, "bob")


def test_a_signature_of_a_successor_with_another_state_is_refused(net):
    state = Overlay(net.state)
    state.delete(b"privacy/budget/bob/rows")
    forged = derive_successor(net.genesis.body, net.last.block.header, state, ("ada", "bob"))
    genesis = net.organisation("ada").sign(genesis_signing_bytes(forged.body))
    endorsement = Endorsement("ada", genesis, net.node("ada").sign(block_signing_bytes(forged)))
    write_record(net.root / "file", Record(("ada", "bob"), snapshot_of(net.folder("ada")), (), (endorsement,)))
    write_genesis_draft(net.root / "forged.json", forged.body, {"ada": genesis})

    assert "ada signed another successor" in refusal(net.root, "bob")
    assert "only lepton network refound" in error_of(net.root / "bob", "network", "sign", net.root / "forged.json")
    assert "not signed by bob" in refusal(net.root, "bob", file="forged.json")


def test_an_older_block_is_refused(net):
    older = snapshot_of(net.folder("ada"))
    set_budget(net, "bob", 5)
    step(net.root, "bob", "--with", "ada")
    write_record(net.root / "swapped", replace(read_record(net.root / "file"), snapshot=older))
    successor = verify_record(net.genesis, record := Record(("ada", "bob"), older)).successor
    genesis = net.organisation("ada").sign(genesis_signing_bytes(successor.body))
    endorsement = Endorsement("ada", genesis, net.node("ada").sign(block_signing_bytes(successor)))
    write_record(net.root / "signed", replace(record, endorsements=(endorsement,)))

    assert "it ends at block 6, but bob has 7" in refusal(net.root, "bob", file="swapped")
    assert "it ends at block 6, but this member has block 7" in refusal(net.root, "bob", file="signed")


@pytest.mark.parametrize("has_ledger", [True, False])
def test_a_history_that_the_sole_founder_forged_is_refused(tmp_path, has_ledger):
    net = StoppedNetwork(tmp_path / "net", ["ada"])
    for org in ("bob", "cid"):
        net.admit(org)
    net.extend()
    # With its first key alone, ada makes a longer chain, in which its puppets outvote bob.
    forged = StoppedNetwork(tmp_path / "forged", ["ada"])
    shutil.rmtree(forged.root / "ada")
    for org in ("ada", "bob"):
        shutil.copytree(net.root / org, forged.root / org, ignore=shutil.ignore_patterns("ledger.sqlite*"))
    forged.start(net.genesis, ["ada"])
    for org in ("al", "alf", "amy", "bob"):
        forged.admit(org)
    forged.extend()
    write_record(net.root / "file", Record(("ada", "al", "bob"), snapshot_of(forged.folder("ada"))))
    if not has_ledger:
        net.folder("bob").ledger.unlink()

    message = refusal(net.root, "bob")

    assert ("from another history" if has_ledger else "did not vote for the file's block") in message


@pytest.mark.tier("release")
@pytest.mark.parametrize("has_ledger", [True, False])
def test_a_founder_that_is_behind_a_change_of_members_signs(tmp_path, has_ledger):
    net = StoppedNetwork(tmp_path, ["ada"])
    net.admit("bob")
    net.storing = ["ada"]
    net.admit("cid")
    net.extend()
    if not has_ledger:
        net.folder("bob").ledger.unlink()

    result = refound(tmp_path, "ada", "bob")

    assert (result["state"], result["height"]) == ("installed", net.last.block.header.height)
    assert state_of(tmp_path / "bob") == state_of(tmp_path / "ada")


def test_a_member_signs_only_one_successor(net):
    step(net.root, "ada", "--with", "bob")
    signed = step(net.root, "bob")
    step(net.root, "cid", "--with", "bob", file="second")

    assert f"successor {signed['chain'][:16]}, and never signs a second" in refusal(net.root, "bob", file="second")
    assert "cannot go back" in refusal(net.root, "bob", "--cancel")
    assert "not among the founders" in refusal(net.root, "cid")
    step(net.root, "ada")
    step(net.root, "bob")
    assert "never signs a second" in refusal(net.root, "bob", file="second")


def test_a_retirement_keeps_the_daemon_out_until_it_is_cancelled(net):
    step(net.root, "ada", "--with", "bob")

    assert "has retired chain" in error_of(net.root / "ada", "run")
    assert "network refound FILE" in invoke(net.root / "ada", "doctor", "--json").stdout
    assert net.folder("ada").format.read_text() == "lepton folder 7\n"
    run(net.root / "ada", "network", "refound", "--cancel")
    assert not any(net.folder("ada").retired.iterdir())
    set_budget(net, "ada", 5)
    net.storing = ["ada"]
    set_budget(net, "ada", 4)
    set_budget(net, "ada", 3)
    step(net.root, "bob")
    assert "but this member has block 9" in refusal(net.root, "ada")


@pytest.mark.tier("release")
def test_a_founder_that_cancelled_and_got_one_more_block_can_still_sign_what_another_signed(net):
    step(net.root, "ada", "--with", "bob")
    chain = step(net.root, "bob")["chain"]
    assert "tell the other founders" in run(net.root / "ada", "network", "refound", "--cancel")
    net.storing = ["ada"]
    set_budget(net, "cid", 5)

    assert "without this member's final block 7 (privacy.set-budget by cid)" in refusal(net.root, "ada")
    result = step(net.root, "ada", "--accept-fork")

    assert result["not_carried"][-1] == "block 7 (privacy.set-budget by cid)"
    assert [(each["state"], each["chain"]) for each in (result, step(net.root, "bob"))] == [("installed", chain)] * 2


@pytest.mark.tier("release")
@pytest.mark.parametrize("words", [(), ("--with", "bob"), ("--accept-fork",)])
def test_a_file_that_is_lost_after_installing_is_written_again(net, words):
    step(net.root, "ada", "--with", "bob")
    step(net.root, "bob")
    chain = step(net.root, "ada")["chain"]

    assert step(net.root, "ada", *words, file="other")["chain"] == chain
    assert step(net.root, "bob", file="other")["state"] == "installed"


def test_a_restored_founder_that_signs_again_gets_no_vote_log(net, tmp_path):
    backup = shutil.copytree(net.root / "bob", tmp_path / "backup")
    step(net.root, "ada", "--with", "bob")
    shutil.copy(net.root / "file", net.root / "mail")
    chain = [step(net.root, org) for org in ("bob", "ada", "bob")][-1]["chain"]
    net.restore("bob", backup)

    assert "after block 6, the later blocks are lost, with their charges" in refusal(net.root, "bob", file="mail")
    step(net.root, "bob", "--accept-fork", file="mail")

    assert step(net.root, "bob")["chain"] == chain
    assert not net.folder("bob").votes.exists()


@pytest.mark.parametrize("silence", [Silence(7, recovered_at=6), Silence(9)], ids=["recovered", "silent"])
def test_a_vote_log_from_after_a_restore_counts_only_once_the_chain_has_gone_on(net, silence):
    keep_silent(net, "bob", silence)
    step(net.root, "ada", "--with", "bob")

    assert "may already have signed a successor" in refusal(net.root, "bob")
    net.extend()
    net.extend()
    assert step(net.root, "bob")["state"] == "signed"
    step(net.root, "ada")
    keep_silent(net, "cid", replace(silence, until=silence.until + 2, recovered_at=silence.recovered_at and 8))
    step(net.root, "cid", file="ada/genesis.json")
    assert not net.folder("cid").votes.exists()


@pytest.mark.parametrize("has_ledger", [True, False])
def test_a_folder_that_knows_only_the_first_founder_does_not_follow_its_word(tmp_path, has_ledger):
    net = StoppedNetwork(tmp_path, ["ada"])
    net.extend()
    early = shutil.copy(net.folder("ada").ledger, tmp_path / "early")
    for org in ("bob", "cid"):
        net.admit(org)
    body = derive_successor(net.genesis.body, net.last.block.header, net.state, ("ada", "bob")).body
    alone = replace(body, cards=body.cards[:1])
    write_genesis_draft(tmp_path / "alone", alone, {"ada": net.organisation("ada").sign(genesis_signing_bytes(alone))})
    net.folder("bob").ledger.unlink()
    if has_ledger:
        shutil.copy(early, net.folder("bob").ledger)

    assert f"compare its chain id, {alone.digest.hex()}" in refusal(tmp_path, "bob", file="alone")


@pytest.mark.tier("release")
@pytest.mark.parametrize("has_ledger", [True, False])
def test_following_names_the_old_ledger_only_if_there_is_one(net, has_ledger):
    refound(net.root, "ada", "bob")
    if not has_ledger:
        net.folder("cid").ledger.unlink()

    output = run(net.root / "cid", "network", "refound", net.folder("ada").genesis, "--accept-fork", "--yes")

    assert ("The old ledger" in output, "had no ledger" in output) == (has_ledger, not has_ledger)
    assert len(list(net.folder("cid").retired.glob("*/genesis.json"))) == 1


def test_a_superseded_organisation_key_does_not_count_towards_a_majority(net):
    body = derive_successor(net.genesis.body, net.last.block.header, net.state, ("ada", "bob")).body
    signatures = {org: net.organisation(org).sign(genesis_signing_bytes(body)) for org in ("ada", "bob")}
    write_genesis_draft(net.root / "file", body, signatures)
    new = rotate_keys(net.root / "bob", [KeyName.ORGANISATION], net.card("bob"), PASSPHRASE, tls_days=1)
    net.call("bob", membership.NAME, "present", membership.Present(new.card, new.endorsement))

    assert "only 1 of the 3 members" in refusal(net.root, "cid")


def test_following_another_successor_than_the_signed_one_needs_acceptance(net, tmp_path):
    twin = shutil.copytree(net.root / "bob", tmp_path / "twin")
    step(net.root, "bob", "--with", "cid", file="first")
    signed = step(net.root, "cid", file="first")["chain"]
    shutil.rmtree(net.root / "bob")
    twin.rename(net.root / "bob")
    refound(net.root, "ada", "bob")

    assert f"has signed another successor, {signed[:16]}" in refusal(net.root, "cid", file="ada/genesis.json")


def test_a_key_reset_asks_in_a_folder_that_has_a_vote_log(net):
    words, card = ["--dir", str(net.root / "ada"), "keys", "reset", "--after-card", "1"], net.card("ada")

    declined = CliRunner().invoke(lepton, words, input="n\n")

    assert (f"lepton --dir {net.root / 'ada'} keys rotate" in declined.output, net.card("ada")) == (True, card)
    assert "Card 2 of ada" in run(net.root / "ada", *words[2:], "--yes")


@pytest.mark.parametrize("cut", sample([0, 30, -1], -1))
def test_a_damaged_file_is_refused(net, cut):
    step(net.root, "ada", "--with", "bob")
    (net.root / "file").write_bytes((net.root / "file").read_bytes()[:cut])

    assert ("damaged" if cut else "not a refounding file") in refusal(net.root, "bob")


@pytest.mark.tier("release")
def test_a_lost_file_is_written_again(net):
    step(net.root, "ada", "--with", "bob")
    step(net.root, "bob")
    (net.root / "file").unlink()

    assert step(net.root, "bob")["waiting_for"] == ["ada"]
    assert step(net.root, "ada")["state"] == "installed"


def test_a_backup_from_before_neither_signs_silently_nor_votes_with_a_new_log(net, tmp_path):
    backup = shutil.copytree(net.root / "bob", tmp_path / "backup")
    chain = refound(net.root, "ada", "bob")["chain"]
    step(net.root, "cid", "--with", "bob", file="second")

    for file in ("file", "ada/genesis.json"):
        net.restore("bob", backup)
        assert "may already have signed a successor" in refusal(net.root, "bob", file="second")
        assert step(net.root, "bob", *["--accept-fork"] * (file != "file"), file=file)["chain"] == chain
        assert not net.folder("bob").votes.exists()
        assert "never signs a second" in refusal(net.root, "bob", file="second")


def test_an_absent_member_follows_only_a_successor_of_its_chain_that_a_majority_signed(net, tmp_path):
    other = StoppedNetwork(tmp_path / "other", TRIO)
    other.extend()
    refound(other.root, "ada", "bob")
    body = derive_successor(net.genesis.body, net.last.block.header, net.state, ("ada", "bob")).body
    alone = replace(body, cards=body.cards[:1])
    write_genesis_draft(net.root / "alone", alone, {"ada": net.organisation("ada").sign(genesis_signing_bytes(alone))})

    assert "does not continue the network" in refusal(net.root, "cid", file=other.folder("ada").genesis)
    assert "does not exist" in refusal(net.root, "cid", "--with", "bob", file="mistyped.json")
    assert "refounds another network" in refusal(net.root, "ada", file=other.root / "file")
    assert "only 1 of the 3 members" in refusal(net.root, "cid", file="alone")


def test_an_absent_name_is_reserved_for_its_keys_or_a_replacement(net):
    old = net.card("cid")
    renewed = sign_card(net.organisation("cid"), replace(old.body, sequence=5))
    net.call("ada", membership.NAME, "present", membership.Present(renewed, None))
    net.vote(membership.Revoke("cid", old.body.data_key))
    refound(net.root, "ada", "bob")
    net.resume_from("ada", ("ada", "bob"))
    shutil.rmtree(net.root / "cid")
    net.create("cid")
    fresh = sign_card(net.organisation("cid"), replace(net.card("cid").body, sequence=6))

    net.vote(membership.Admit(fresh), "name-taken")
    net.vote(membership.Admit(old), "old-card")
    net.vote(membership.Admit(renewed), "revoked-key")
    net.vote(membership.Replace(fresh))
    net.vote(membership.Admit(fresh))
    net.vote(membership.Remove("cid"))
    net.vote(membership.Replace(fresh), "not-a-member")


def test_a_member_that_was_leaving_is_no_founder_and_its_name_cannot_be_replaced(net):
    net.call("cid", membership.NAME, "leave", membership.Leave())

    assert "cid was leaving" in refusal(net.root, "ada", "--with", "cid")
    refound(net.root, "ada", "bob")
    net.resume_from("ada", ("ada", "bob"))
    net.vote(membership.Replace(net.card("cid")), "not-a-member")


@pytest.mark.tier("release")
def test_a_network_is_refounded_twice_from_pruned_ledgers_and_with_expired_certificates(net):
    net.extend(after_ms=800 * DAY_MS)
    run(net.root / "ada", "chain", "prune", "--keep", 1)
    first = refound(net.root, "ada", "bob")
    shutil.copy(net.folder("ada").genesis, net.root / "first.json")

    second = step(net.root, "bob", "--with", "bob", "--accept-fork", file="second")

    assert (second["state"], second["height"]) == ("installed", first["height"] + 1)
    net.resume_from("bob", ["bob"])
    assert privacy.budget(net.state, "cid/rows").limit == 1_000
    net.call(
        "bob", membership.NAME, "support", membership.Support(membership.Revoke("cid", net.card("cid").body.node_key))
    )
    for folder in (net.root / "bob", *net.folder("bob").retired.iterdir()):
        assert "is valid" in run(folder, "chain", "verify")
    assert "in turn" in refusal(net.root, "cid", file="bob/genesis.json")
    step(net.root, "cid", file="first.json")
    assert step(net.root, "cid", "--accept-fork", file="bob/genesis.json")["chain"] == second["chain"]


@pytest.mark.tier("release")
@pytest.mark.parametrize("version", [1, 2, 3])
def test_the_protocol_version_stays_and_can_be_upgraded(tmp_path, version):
    net = StoppedNetwork(tmp_path, TRIO, version)
    net.extend()
    refound(tmp_path, "ada", "bob")
    net.resume_from("ada", ("ada", "bob"))

    assert protocol.in_force(net.state) == version
    for org in ("ada", "bob"):
        net.call(org, membership.NAME, "upgrade", membership.Upgrade(protocol.LATEST))
    assert protocol.in_force(net.state) == protocol.LATEST


@pytest.mark.tier("release")
@pytest.mark.parametrize("killed", range(5))
def test_a_step_that_is_killed_at_any_change_can_be_repeated(net, tmp_path, killed):
    steps = [("ada", "file", "--with", "bob"), ("bob", "file"), ("ada", "file"), ("bob", "file")]
    steps.append(("cid", "ada/genesis.json"))
    old = state_of(net.root / "ada")
    for org, file, *words in steps[:killed]:
        step(net.root, org, *words, file=file)
    org, *words = steps[killed]
    command = [sys.executable, "-m", "tests.tools.interrupted", net.root, "--dir", org, "network", "refound", *words]
    subprocess.run([*command, "--yes"], cwd=ROOT, check=True, capture_output=True)
    copies, outcomes = sorted(tmp_path.glob("net-*")), set()

    for root in copies:
        for later, file, *words in steps[killed:]:
            result = step(root, later, *words, file=file)
        folder = Folder(root / org)
        asyncio.run(FileVoteLog.open(folder.votes, bytes.fromhex(result["chain"])).close())
        assert folder.votes.exists()
        assert state_of(next(folder.retired.iterdir())) == old
        assert org == "cid" or ("is valid" in run(folder.root, "chain", "verify") and any(folder.snapshots.glob("7/*")))
        outcomes.add(folder.genesis.read_bytes())

    assert len(copies) > 5
    assert len(outcomes) == 1
