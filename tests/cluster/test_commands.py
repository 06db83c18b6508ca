"""`lepton` as two operators use it: founding, daemon, data, a job, the chain, a model; and what it refuses, in words.

The two members are founded by the commands alone, each in a process of its own. After that, most commands run in this
process, except in the tests of the release tier.
"""

import asyncio
import json
import os
import shutil
import sqlite3
import stat
import subprocess
import sys
from contextlib import closing

import numpy as np
import psutil
import pytest
from typer.core import TyperGroup
from typer.main import get_command
from typer.testing import CliRunner

from node.base.codec import encode
from node.base.types import Digest
from node.cli.main import lepton as application
from node.edge.rpc import LISTED_MAX, OperatorClient
from node.edge.vault.chunks import CHUNK_BYTES, SEALED_BYTES_MAX
from node.ledger.contracts.sharing import Register
from tests.tools.suites.selection import tier_of
from tests.tools.suites.tiers import RELEASE

pytestmark = pytest.mark.timeout(180)

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}, {"kind": "categorical", "name": "sex", "categories": ["f", "m"]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 2, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
REPLICA_BYTES = 2 * SEALED_BYTES_MAX
"""Room for a copy of two chunks: the description of the data and a small file."""
STATUS_KEYS = {"org", "height", "head_digest", "state_root", "training_round", "peers", "memory_mb", "version"}
COMMAND_LINE = get_command(application)
"""Built once, because `CliRunner` would build it again for each help page."""


class Pair:
    """Two members in `root`, founded by the commands."""

    def __init__(self, root, tools):
        self.root = root
        self.tools = tools
        self.daemons = {}
        self.starts_processes = True
        self._site = tools.Site(root, ["east", "west"])
        self._last_org = None

    def folder(self, org):
        return self.root / org

    def _arguments(self, org, words):
        """The command line, once the member has the blocks of the other member's commands."""
        if self.daemons and org != self._last_org:
            self._site.wait_for_blocks()
        self._last_org = org
        return ["--dir", str(self.folder(org)), *map(str, words)]

    def lepton(self, org, *words):
        arguments = self._arguments(org, words)
        if self.starts_processes:
            return self.tools.lepton(*arguments)
        done = CliRunner().invoke(application, arguments, env={"COLUMNS": "200", "NO_COLOR": "1"})
        assert done.exit_code == 0, f"lepton {words}: {done.exception!r} {done.output}"
        return done

    def json(self, org, *words):
        return json.loads(self.lepton(org, *words, "--json").stdout)

    def refused(self, org, *words):
        return self.tools.refused(*self._arguments(org, words))

    def raised(self, org, *words):
        return self.tools.raised(*self._arguments(org, words))

    def init(self, org):
        passphrase = self.root / f"{org}.passphrase"
        passphrase.write_text(f"the passphrase of {org}\n")
        passphrase.chmod(0o600)
        self.lepton(org, "init", "--org", org, "--passphrase-file", passphrase)

    def run(self, org):
        with (self.folder(org) / "daemon.log").open("ab") as log:
            self.daemons[org] = subprocess.Popen(
                [sys.executable, "-P", "-m", "node.cli", "--dir", str(self.folder(org)), "run"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def linked(self, org):
        asyncio.run(self._site.linked(org))

    def stop(self):
        for daemon in self.daemons.values():
            daemon.terminate()
        for daemon in self.daemons.values():
            try:
                daemon.wait(20)
            finally:
                daemon.kill()


def rows(count, first):
    lines = [f"{30 + (first + i) % 50},{'fm'[(first + i) % 2]},{int((first + i) % 50 > 22)}" for i in range(count)]
    return "age,sex,ill\n" + "\n".join(lines) + "\n"


@pytest.fixture(scope="module")
def founded_pair(tmp_path_factory, tools):
    pair = Pair(tmp_path_factory.mktemp("pair"), tools)
    genesis = pair.root / "duo.json"
    try:
        for org in ("east", "west"):
            pair.init(org)
        cards = [pair.folder(org) / "card.json" for org in ("east", "west")]
        pair.lepton("east", "network", "found", "--name", "duo", *cards, "--out", genesis)
        assert "no network yet" in pair.refused("east", "run")
        half_signed = pair.raised("east", "network", "install", genesis)
        assert "west" in half_signed
        pair.lepton("west", "network", "sign", genesis)
        for org in ("east", "west"):
            pair.lepton(org, "network", "install", genesis)
            (pair.folder(org) / "data").mkdir()
            (pair.folder(org) / "data" / "rows.csv").write_text(rows(60, len(org) * ord(org[0])))
            with (pair.folder(org) / "node.toml").open("a") as settings:
                settings.write(f"\n[vault]\nreplica_bytes = {REPLICA_BYTES}\n")
            pair.run(org)
        pair.linked("east")
        yield pair
    finally:
        pair.stop()
    tools.assert_clean({org: (pair.folder(org) / "daemon.log").read_text() for org in ("east", "west")})


@pytest.fixture
def pair(founded_pair, request):
    founded_pair.starts_processes = tier_of(request.node) == RELEASE
    return founded_pair


@pytest.mark.tier("release")
def test_cards_and_the_genesis_say_who_founded_the_network(pair):
    shown = pair.tools.lepton_json("network", "show", pair.root / "duo.json")
    cards = [pair.json(org, "card") for org in ("east", "west")]

    assert shown["name"] == "duo"
    assert [(m["org"], m["signed"]) for m in shown["members"]] == [("east", True), ("west", True)]
    assert [card["organisation_key"] for card in cards] == [m["organisation_key"] for m in shown["members"]]
    assert pair.json("east", "status")["chain"] == shown["chain"]
    assert "already" in pair.raised("east", "init", "--org", "east")
    assert "already" in pair.raised("east", "network", "install", pair.root / "duo.json")


def test_status_and_what_belongs_to_the_owner_alone(pair):
    status = pair.json("east", "status")
    folder = pair.folder("east")

    assert status.keys() >= STATUS_KEYS
    assert status["org"] == "east"
    assert [peer.keys() >= {"org", "connected", "height"} for peer in status["peers"]] == [True]
    assert (status["peers"][0]["org"], status["peers"][0]["connected"]) == ("west", True)
    assert status["pid"] == pair.daemons["east"].pid
    assert "west" in pair.lepton("east", "status", "--verbose").stdout
    # A call that was just answered may still be closing; it has the same address.
    (socket,) = {found.laddr for found in psutil.Process(status["pid"]).net_connections("unix") if found.laddr}
    for path, mode in ((folder, 0o700), (socket, 0o600)):
        assert stat.S_IMODE(folder.joinpath(path).stat().st_mode) == mode
    assert "a daemon is already running" in pair.refused("east", "run")


def test_data_is_authorised_shared_and_refused_in_words(pair):
    data = pair.folder("east") / "data" / "rows.csv"
    added = ("data", "add", data, "--name", "rows", "--label", "Rows", "--purpose", "tests", "--yes")
    assert "nothing was published: there is no terminal" in pair.raised("east", *added[:-1])
    assert pair.json("east", "data", "list") == []
    pair.lepton("east", *added)
    assert "same data" in pair.raised("east", *added)
    early = pair.refused("east", "data", "share", "rows", data, "--to", "west", "--yes")
    pair.lepton("east", "data", "authorize", "rows", "--to", "west", "--accept", "purpose-differs", "--yes")
    shared = pair.json("east", "data", "share", "rows", data, "--to", "west", "--yes")
    pair.lepton("east", "data", "unauthorize", "rows", "--to", "west")
    late = pair.raised("east", "data", "share", "rows", data, "--to", "west", "--yes")
    foreign = pair.raised("west", "data", "authorize", "east/rows", "--to", "west", "--yes")

    assert "not authorized" in early
    assert shared["accepted"]
    assert "withdrawn" in late
    assert "owner" in foreign
    (seen,) = pair.json("west", "data", "list")
    assert (seen["data"], seen["owner"], seen["authorized"], seen["revoked"]) == ("east/rows", "east", [], ["west"])
    assert [share["recipient"] for share in seen["shares"]] == ["west"]
    assert "no such data set" in pair.raised("east", "data", "unauthorize", "other", "--to", "west").lower()
    nothing = ("nothing.csv", "--name", "n", "--label", "", "--purpose", "", "--yes")
    assert "cannot read" in pair.raised("east", "data", "add", *nothing)
    assert (seen["version"], seen["description"]["purpose"], seen["description"]["kind"]) == (1, "tests", "csv")
    found = pair.json("west", "chain", "tx", shared["transaction"])
    assert (found["accepted"], found["org"], found["method"]) == (True, "east", "share")


def test_an_agreement_a_request_and_a_revocation(pair):
    terms = ("--title", "Study", "--purpose", "tests", "--operation", "train", "--operation", "download")
    draft = ("agreement", "draft", *terms, "--party", "west", "--data", "rows", "--until")
    unasked = pair.raised("east", *draft, "2099-01-31")
    late = pair.raised("east", *draft, "2001-01-31", "--yes")
    agreement = pair.json("east", *draft, "2099-01-31", "--yes")["transaction"]
    ask = ("data", "request", "east/rows", "--operation", "train", "--yes", "--agreement", agreement[:8], "--purpose")
    unsigned = pair.raised("west", *ask, "tests")
    pair.lepton("west", "agreement", "sign", agreement[:8], "--yes")
    outside = pair.raised("west", *ask, "advertising")
    request = pair.json("west", *ask, "tests")["transaction"]
    foreign = pair.raised("west", "data", "grant", request, "--yes")
    pair.lepton("east", "data", "grant", request[:8], "--yes")
    revoked = pair.lepton("east", "data", "revoke", request[:8], "--why", "over").stdout

    assert "add --yes" in unasked
    assert "expiry" in late
    assert "west has yet to sign" in unsigned
    assert "cannot be recalled" in revoked
    assert "must match one of the agreement's purposes" in outside
    assert "Only the data set's owner" in foreign
    (shown,) = pair.json("east", "data", "requests")
    assert (shown["state"], shown["stands"], shown["why"]) == ("revoked", False, "over")
    assert shown["agreement"] == agreement


def copies(pair, name):
    return {copy["holder"]: (copy["state"], copy["why"]) for copy in pair.json("east", "data", "show", name)["copies"]}


@pytest.mark.tier("release")
def test_copies_are_asked_for_held_declined_and_released(pair):
    about = ("--label", "Rows", "--purpose", "tests", "--yes")
    small, large = pair.root / "small.csv", pair.root / "large.npz"
    small.write_text("a,b\n1,x\n")
    np.savez(large, a=np.frombuffer(os.urandom(CHUNK_BYTES + 1), np.uint8))
    at_west = pair.folder("west") / "vault" / "replicas"
    too_few = pair.raised("east", "data", "add", small, "--name", "small", *about, "--replicas", "2")
    added = pair.lepton("east", "data", "add", small, "--name", "small", *about, "--replicas", "1").stderr
    pair.tools.wait_for(lambda: copies(pair, "small") == {"west": ("held", "")}, "the copy to be whole")
    pair.lepton("east", "data", "add", large, "--name", "large", *about)
    unasked = pair.raised("east", "data", "replicate", "large", "--at", "west")
    asked = pair.lepton("east", "data", "replicate", "large", "--at", "west", "--yes").stdout
    pair.tools.wait_for(lambda: copies(pair, "large")["west"][0] == "dropped", "what does not fit to be declined")
    (listed,) = [found for found in pair.json("west", "data", "list") if found["data"] == "east/small"]

    assert "too few other members for the replicas: 2 needed, 1 available" in too_few
    assert "west was asked to store a replica" in added
    assert "nothing was published" in unasked
    assert f"To see its state, run: lepton --dir {pair.folder('east')} data show large" in asked
    limit = f"not enough space: this member stores at most {REPLICA_BYTES} bytes for other members"
    assert copies(pair, "large") == {"west": ("dropped", limit)}
    assert limit in pair.lepton("east", "data", "show", "large").stdout
    assert [copy["state"] for copy in listed["history"][-1]["copies"]] == ["held"]
    for words, why in (
        (("nothing", "--at", "west"), "no data set east/nothing"),
        (("small", "--at", "nobody"), "not a member"),
        (("small", "--at", "N O"), "not a valid organisation name"),
        (("small", "--at", "east"), "cannot hold a replica of its own data set"),
        (("small", "--at", "west"), "already"),
        (("small", "--at", "west", "--version", "9"), "has no such version"),
    ):
        assert why in pair.raised("east", "data", "replicate", *words, "--yes")
    assert "Only the owner" in pair.raised("west", "data", "replicate", "east/small", "--at", "east", "--yes")
    assert "has not been asked" in pair.raised("east", "data", "release", "large", "--at", "west")
    assert "no data set" in pair.raised("east", "data", "release", "nothing", "--at", "west")
    assert list(at_west.rglob("*.record"))
    removed = pair.lepton("east", "data", "remove", "small", "--yes").stdout
    assert "west still has an encrypted replica" in removed
    assert f"lepton --dir {pair.folder('east')} data release small --at west --version 1" in removed
    pair.lepton("east", "data", "restore", "small")
    released = pair.lepton("east", "data", "release", "small", "--at", "west").stdout
    assert "Told west to delete its replica of small" in released
    pair.tools.wait_for(lambda: not [path for path in at_west.rglob("*") if path.is_file()], "the copy to be deleted")
    assert copies(pair, "small") == {}


def test_data_in_the_vault_is_found_damaged_by_chunk_and_written_back(pair):
    words = ("--name", "kept", "--label", "Kept", "--purpose", "tests", "--yes")
    data = pair.root / "kept.csv"
    data.write_text("a,b\n" + "1,x\n" * 400_000)
    pair.lepton("east", "data", "add", data, *words)
    first = pair.json("east", "data", "show", "kept")
    data.write_text("a,b\n2,y\n")
    pair.lepton("east", "data", "add", data, *words)
    chunks = [path for path in (pair.folder("east") / "vault" / "chunks").rglob("*") if path.is_file()]
    # A long piece of it: of three bytes, chance alone has some in megabytes.
    assert not any(b"1,x\n1,x\n" in path.read_bytes() for path in chunks)
    pair.lepton("east", "data", "extract", "kept", "--version", "1", "--to", pair.root / "back")

    def listed_at_west():
        (found,) = [found for found in pair.json("west", "data", "list") if found["data"] == "east/kept"]
        return found if found["version"] == 2 else None

    listed = pair.tools.wait_for(listed_at_west, "the other member to have the block of the second version")

    assert (pair.root / "back" / "kept.csv").read_text() == "a,b\n" + "1,x\n" * 400_000
    assert listed["history"][0]["commitment"] == first["fingerprint"]
    assert first["columns"] == [{"name": "a", "type": "int64"}, {"name": "b", "type": "string"}]
    pair.lepton("east", "data", "verify")
    sealed = chunks[0].read_bytes()
    chunks[0].write_bytes(sealed[:-1] + bytes((sealed[-1] ^ 1,)))
    chunks[1].unlink()
    assert "2 chunks" in pair.raised("east", "data", "verify")


@pytest.mark.tier("release")
def test_a_job_from_proposal_to_predictions(pair):
    file = pair.root / "job.json"
    file.write_text(json.dumps({"name": "illness", "purpose": "tests", "rounds": 1, "recipe": RECIPE}))
    unwanted = pair.json("west", "job", "propose", file, "--rounds", "3")["transaction"]
    pair.lepton("east", "job", "refuse", unwanted[:20], "--why", "three are too many")
    assert "refused" in pair.raised("west", "job", "approve", unwanted, "--yes", "--data", "data/rows.csv")
    job = pair.json("east", "job", "propose", file)["transaction"]
    assert "outside" in pair.raised("east", "job", "approve", job, "--yes", "--data", "../duo.json")
    assert pair.raised("west", "job", "show", "0" * 64).startswith("there is no job 0000")
    for org in ("east", "west"):
        pair.lepton(org, "job", "approve", job[:20], "--yes", "--data", "data/rows.csv")
    watched = pair.lepton("west", "job", "watch", job).stdout

    assert any(line.startswith("Training finished. Model SHA-256: ") for line in watched.splitlines())
    found = pair.json("west", "job", "list")
    assert all("recipe" not in one for one in found)
    shown = pair.json("west", "job", "show", job)
    assert (shown["recipe"], shown["weight_cap"], shown["deadline_ms"]) == (RECIPE, 1.5, 5_000)
    assert shown["purpose"] == "tests"
    listed = {one["id"]: (one["state"], one["reason"]) for one in found}
    assert listed[job] == ("done", "")
    assert listed[unwanted][0] == "refused"
    assert "three are too many" in listed[unwanted][1]
    done = pair.tools.wait_for(lambda: with_model(pair, job), "the model to be on disk")
    assert sorted(done["contributors"]) == ["east", "west"]
    asked, out = pair.root / "asked.csv", pair.root / "out.json"
    asked.write_text("sex,age\nf,31\nm,79\nx,\n")
    predicted = pair.tools.lepton("model", "predict", "--model", done["model_path"], "--data", asked, "--json", out)
    probabilities = json.loads(out.read_text())
    assert len(probabilities) == 3
    assert all(0 < probability < 1 for probability in probabilities)
    assert probabilities[0] < probabilities[1]
    assert "sex" in predicted.stderr, "an unknown category is told"
    assert pair.tools.lepton_json("model", "show", "--model", done["model_path"])["digest"] == done["model"]
    assert "held out no validation rows" in pair.raised("west", "model", "finetune", job)
    asked.write_text("age\n31\n")
    assert "sex" in pair.tools.raised("model", "predict", "--model", done["model_path"], "--data", asked)


def test_ages_in_months_are_refused_before_anything_is_published_unless_the_column_is_accepted(pair):
    age, sex = RECIPE["columns"]
    recipe = RECIPE | {"columns": [age | {"range": [18, 110]}, sex]}
    file, months = pair.root / "adults.json", pair.folder("east") / "data" / "months.csv"
    file.write_text(json.dumps({"name": "adults", "purpose": "tests", "rounds": 1, "recipe": recipe}))
    months.write_text("age,sex,ill\n" + "".join(f"{12 * (20 + row)},m,{row % 2}\n" for row in range(60)))
    job = pair.json("east", "job", "propose", file)["transaction"]
    approve = ("job", "approve", job, "--yes", "--data", "data/months.csv")

    refused = pair.raised("east", *approve)
    before = pair.json("east", "job", "show", job)["approved"]
    pair.lepton("east", *approve, "--accept-range", "age")

    assert "most values are 310 to 880, but the job expects 18 to 110" in refused
    assert "add --accept out-of-range:age" in refused
    assert before == []
    assert pair.json("east", "job", "show", job)["approved"] == ["east"]
    pair.lepton("east", "job", "withdraw", job)


@pytest.mark.tier("release")
def test_from_rows_to_a_model_without_writing_a_column(pair):
    table, draft = pair.root / "patients.csv", pair.root / "drafted.toml"
    # One exception, because a draft leaves out a column whose threshold defines the label.
    table.write_text(rows(200, 0).replace("\n31,m,0", "\n31,m,1", 1))

    pair.lepton("east", "job", "new", table, "--label", "ill", "--out", draft)
    tried = pair.json("east", "job", "check", draft, "--data", table, "--rounds", "3")
    job = pair.json("east", "job", "propose", draft, "--rounds", "1")["transaction"]
    approved = pair.lepton("east", "job", "approve", job, "--yes", "--data", table)
    pair.lepton("west", "job", "approve", job, "--yes", "--data", "data/rows.csv")
    watched = pair.lepton("west", "job", "watch", job).stdout
    again = pair.json("west", "job", "continue", job, "--rounds", "3")["transaction"]
    before, after = (pair.json("west", "job", "show", one) for one in (job, again))
    pair.lepton("west", "job", "withdraw", again)

    assert tried["held_out"]["auc"] > 0.9
    assert tried["leaves"]["categories"] == {"sex": ["f", "m"]}
    assert f"lepton --dir {pair.folder('east')} data remove patients-" in approved.stderr
    assert any(line.startswith("Training finished. Model SHA-256: ") for line in watched.splitlines())
    assert after["recipe"]["start"]["sha256"] == before["model"]
    assert (after["rounds"], after["patience"], before["rounds"]) == (3, 10, 1)
    assert_fine_tunes(pair, job, table)


def assert_fine_tunes(pair, job, table):
    """East approved a copy of `table` in its vault, and west a plain file."""
    out = pair.root / "ours.safetensors"
    (version,) = pair.tools.wait_for(
        lambda: [one for one in pair.json("east", "model", "list", job) if one["is_result"] and one["here"]],
        "east to evaluate the model",
    )

    comparison = pair.json("east", "model", "finetune", job, "--out", out, "--rounds", "2")

    assert comparison["federated"]["rows"] == version["here"]["rows"] == 200 - comparison["training_rows"]
    assert comparison["federated"]["metrics"]["log_loss"]["value"] == pytest.approx(version["here"]["log_loss"])
    assert pair.json("east", "model", "evaluate", job)["metrics"] == comparison["federated"]["metrics"]
    assert pair.json("east", "model", "evaluate", "--model", out, "--data", table)["rows"] == 200
    assert pair.json("east", "model", "show", "--model", out)["preparation"]["fine_tuned_from"] == version["model"]
    assert out.stat().st_mode & 0o777 == 0o600
    approved = pair.folder("west") / "data" / "rows.csv"
    original = approved.read_text()
    try:
        approved.write_text(original + "50,f,1\n")
        assert "has changed since it was approved" in pair.raised("west", "model", "finetune", job, "--out", out)
    finally:
        approved.write_text(original)


@pytest.mark.usefixtures("forked_programs")
def test_a_program_of_another_member_is_read_and_allowed_before_it_runs(pair):
    program, job_file, table = (pair.root / name for name in ("mine.py", "program.json", "trial.csv"))
    table.write_text(rows(120, 0))
    pair.lepton("west", "program", "new", program)
    program.write_text(program.read_text() + "\n# Mine.\n")
    recipe = {
        "label": "ill",
        "columns": [{"kind": "numeric", "name": "age"}],
        "model": {"kind": "program", "file": "mine.py"},
        "training": {"epochs": 1, "batch_rows": 16, "optimiser": "adam", "learning_rate": 0.01},
        "seed": 0,
    }
    job_file.write_text(json.dumps({"name": "Mine", "purpose": "tests", "rounds": 1, "recipe": recipe}))
    # Not every machine that runs the tests has walls.
    for org in ("east", "west"):
        with (pair.folder(org) / "node.toml").open("a") as settings:
            settings.write("\n[learning]\nunconfined = true\n")

    tried = pair.json("west", "program", "check", program, "--data", table, "--label", "ill", "--rounds", "1")
    job = pair.json("west", "job", "propose", job_file)["transaction"]
    refused = pair.raised("east", "job", "approve", job, "--yes", "--data", "data/rows.csv")
    shown = pair.lepton("east", "program", "show", job[:12]).stdout
    pair.lepton("east", "program", "allow", job[:12])

    assert tried["leaves"]["update_values"] > 100
    assert f"lepton program allow {job[:16]}" in refused
    assert "# Mine." in shown
    (allowed,) = pair.json("east", "program", "list")["allowed"]
    assert pair.json("east", "program", "show", job[:12])["digest"] == allowed
    pair.lepton("east", "program", "forbid", allowed[:8])
    assert pair.json("east", "program", "list")["allowed"] == []
    pair.lepton("west", "job", "withdraw", job)


def with_model(pair, job):
    # As a person would: by the first digits.
    found = pair.json("west", "job", "show", job[:12])
    return found if found["model_path"] else None


def test_a_flipped_byte_is_found_at_its_height(pair):
    mine = pair.folder("west") / "data" / "rows.csv"
    added = pair.json("west", "data", "add", mine, "--name", "mine", "--label", "Mine", "--purpose", "tests", "--yes")
    height = added["height"]
    blocks = pair.json("west", "chain", "blocks", "--last", "1000")
    shown = pair.json("west", "chain", "block", height)
    verified = pair.json("west", "chain", "verify")
    copy = pair.root / "copy"
    shutil.copytree(pair.folder("west"), copy, ignore=shutil.ignore_patterns("*.sock", "ledger.*"))
    with (
        closing(sqlite3.connect(pair.folder("west") / "ledger.sqlite")) as source,
        closing(sqlite3.connect(copy / "ledger.sqlite")) as to,
    ):
        source.backup(to)
    with closing(sqlite3.connect(copy / "ledger.sqlite")) as tampered, tampered:
        (block,) = tampered.execute("SELECT block FROM blocks WHERE height = ?", (height,)).fetchone()
        flipped = bytearray(block)
        flipped[len(flipped) // 2] ^= 1
        tampered.execute("UPDATE blocks SET block = ? WHERE height = ?", (bytes(flipped), height))

    assert [block["height"] for block in blocks] == list(range(len(blocks), 0, -1))
    assert shown["digest"] == blocks[-height]["digest"]
    # The daemons' own transactions may share the block, or follow it.
    methods = {receipt["transaction"]: receipt["method"] for receipt in shown["receipts"]}
    assert methods[added["transaction"]] == "register"
    assert verified["height"] >= height
    assert f"height {height}" in pair.tools.refused("--dir", copy, "chain", "verify")
    assert "no block" in pair.raised("west", "chain", "block", 100_000)
    assert "not in any block" in pair.raised("west", "chain", "tx", "00" * 32)
    assert "64 hexadecimal digits" in pair.raised("west", "chain", "tx", "xyz")


def test_mistakes_are_answered_in_one_sentence(pair, tmp_path, tools):
    nobody = tmp_path / "nobody"
    for words in (("card",), ("chain", "blocks"), ("job", "list")):
        assert str(nobody) in tools.raised("--dir", nobody, *words)
    for words in (("status",), ("run",)):
        assert str(nobody) in tools.refused("--dir", nobody, *words)
    wrong = tmp_path / "wrong"
    wrong.write_text("something else\n")
    wrong.chmod(0o600)
    stranger = tmp_path / "stranger"
    tools.lepton("--dir", stranger, "init", "--org", "stranger", "--passphrase-file", pair.root / "east.passphrase")
    settings = stranger / "node.toml"
    settings.write_text(settings.read_text().replace(str(pair.root / "east.passphrase"), str(wrong)))
    out = tmp_path / "solo.json"
    alone = ("network", "found", "--name", "solo", stranger / "card.json", "--out", out)
    assert "passphrase" in tools.raised("--dir", stranger, *alone)
    assert not out.exists(), "the same command is given again with the right one"
    assert tools.lepton("--dir", stranger, "status", "--nonsense", check=False).returncode == 2


@pytest.mark.tier("release")
def test_a_draft_knows_data_sets_that_no_list_shows_any_more(pair):
    names = ["oldest", *(f"newer-{number}" for number in range(LISTED_MAX))]
    first, *others, last = [("sharing", "register", encode(Register(name, Digest(bytes(32))))) for name in names]

    async def register():
        async with OperatorClient(pair.folder("east")) as client:
            assert (await client.submit(*first)).accepted
            await client.submit_many(others)
            assert (await client.submit(*last)).accepted
            return {found["data"] for found in await client.read("sharing")}

    assert "east/oldest" not in asyncio.run(register())
    about = ("--title", "Study", "--purpose", "tests", "--operation", "train", "--until", "2099-01-31", "--yes")
    draft = ("agreement", "draft", *about, "--party", "west")

    known = pair.lepton("east", *draft, "--data", "oldest").stderr
    mistyped = pair.lepton("east", *draft, "--data", "odlest").stderr

    assert "note:" not in known
    assert "data set east/odlest is not registered yet" in mistyped


def commands(command, path=()):
    """Every command and group of the command line, and whether it is a group."""
    inner = command.list_commands(None) if isinstance(command, TyperGroup) else []
    yield path, bool(inner)
    for name in inner:
        yield from commands(command.get_command(None, name), (*path, name))


@pytest.mark.parametrize(
    ("path", "is_group"),
    [pytest.param(*found, id=" ".join(found[0])) for found in commands(COMMAND_LINE)],
)
def test_every_command_explains_itself_with_an_example(path, is_group, capsys):
    exit_code = COMMAND_LINE.main([*path, "--help"], prog_name="lepton", standalone_mode=False)
    output = capsys.readouterr().out

    assert exit_code == 0
    assert " ".join(path[-1:]) in output
    assert is_group or "lepton " in output
    assert is_group or f"{' '.join(path)}" in output.split("Example:")[1]
