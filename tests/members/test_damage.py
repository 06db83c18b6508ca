"""After any damage to a stored file, either nothing changes, or a finding names the file and its remedy works."""

import asyncio
import json
import os
from contextlib import AsyncExitStack, closing
from random import Random

import pytest

from node.app.admin.doctor.watch import SelfCheck
from node.app.consent.lifecycle.store import JournalFile
from node.app.daemon.metrics import Metrics
from node.app.folder.settings import read_settings
from node.app.folder.vaults import open_vault
from node.base.ml.ports import LearnerError
from node.edge.storage import SqliteReader, load_member_keys
from node.edge.transport import free_port
from node.ledger.verification import verify_chain
from node.testing.cluster import Cluster
from tests.members.test_metrics import scrape
from tests.members.test_self_check import scrubbed
from tests.members.test_server_optimizer import JOB
from tests.tools.damage import (
    PASSPHRASE,
    Operator,
    complete_folder,
    delete,
    findings_of,
    flip_bit,
    run_command,
    truncate,
)
from tests.tools.sharing import add_rows, use_held_keys

ROWS = "x,y\n" + "".join(f"{at / 40},{int(at % 7 < 7 * at / 40)}\n" for at in range(40))
DATABASES = ("permits.sqlite", "ledger.sqlite", "votes.log")
PATTERNS = (
    "keys/*.key",
    "vault/secret",
    "vault/sets/rows/*",
    "vault/chunks/*/*",
    "vault/replicas/**/*.chunks",
    "vault/replicas/sets/*/*/*/*/*",
    "models/*/round-2.safetensors",
    *DATABASES,
)
# The file, the bytes before the one to change, and the bit.
RARE_FLIPS = (
    ("vault/sets/rows/000001.json", b"vault/chunk", 1),
    ("permits.sqlite", b"SQLite format 3\0\x10\0", 2),  # The version that may write the file.
    ("permits.sqlite", b"append onl", 1),
    ("ledger.sqlite", b"SQLite format 3\0\x08\0", 1),
    ("ledger.sqlite", b"PRIMARY KEY, heade", 1),  # A column that only pruning writes.
    ("ledger.sqlite", b"schema", 1),
    ("votes.log", b"lepton votes ", 4),
)


async def populate(cluster, folder):
    """Give m1 a replicated data set, a replica of m2's, and a job's result."""
    (folder / "job.json").write_text(json.dumps({**JOB, "participants": ["m1", "m2"]}))
    (folder / "training.csv").write_text(ROWS)
    async with AsyncExitStack() as stack:
        clients = {org: await stack.enter_async_context(cluster[org].connect(say=print)) for org in ("m1", "m2")}
        job = await clients["m1"].jobs.propose(folder / "job.json")
        for org, holder in (("m1", "m2"), ("m2", "m1")):
            use_held_keys(clients[org], cluster[org])
            await add_rows(cluster, f"{org}/rows", "age\n1\n", folder)
            await clients[org].sharing.replicate("rows", holder)
            await clients[org].jobs.approve(job.id, folder / "training.csv")

    def is_done():
        jobs = [cluster[org].up.backend.jobs(None)[0] for org in clients]
        return all(job["state"] == "done" and job["model_path"] for job in jobs)

    await cluster.until(is_done, 120)
    await cluster.until(lambda: all(has_replica(cluster[org]) for org in clients))
    complete_folder(cluster, cluster["m1"])
    return job.id


def has_replica(member):
    return any(member.folder.vault.glob("replicas/**/*.chunks"))


def contents(cluster, entries):
    """What the member has, as its ordinary readers see it. The journal may grow beyond these `entries`."""
    folder = cluster["m1"].folder
    with closing(SqliteReader(folder.ledger, frozen=True)) as reader:
        verify_chain(cluster.genesis, reader)
    journal = JournalFile(folder)
    journal.read()
    vault = open_vault(folder.root, None)
    vault.keyed_digest(b"test", b"")
    with vault.open(vault.records.version("rows")) as file:
        rows = file.read()
    files = [*folder.models.glob("*/*.safetensors"), *folder.vault.glob("replicas/sets/*/*/*/*/*")]
    keys = load_member_keys(folder.root, PASSPHRASE)
    return keys, journal.checksum_at(entries), rows, {path: path.read_bytes() for path in files}


@pytest.mark.tier("release")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.tier("release")) for seed in (1, 2))])
async def test_damage_is_harmless_or_named_and_repaired(seed, tmp_path):
    random = Random(seed)
    async with Cluster(4, network="memory") as cluster:
        job = await populate(cluster, tmp_path)
        operator = Operator(cluster, tmp_path)
        folder = cluster["m1"].folder
        entries, _ = JournalFile(folder).head()
        await operator.back_up()
        before = contents(cluster, entries)
        assert findings_of(folder) == []
        assert all(any(folder.root.glob(pattern)) for pattern in PATTERNS)
        paths = [path for pattern in PATTERNS for path in sorted(folder.root.glob(pattern))]

        for path, damage in ((path, damage) for path in paths for damage in (flip_bit, truncate, delete)):
            if path.name in DATABASES:
                await operator.stop()
            damage(path, random)
            end_downloads(folder)

            findings = findings_of(folder)
            naming = [finding for finding in findings if path.name in finding.says]
            print(damage.__name__, path, findings)
            assert bool(naming) == bool(findings)
            if naming:
                await operator.follow(naming[-1].advice, path)
            else:
                await operator.stop()
                await operator.start()

            await cluster.until(lambda: has_replica(cluster["m1"]))
            assert findings_of(folder) == []
            assert contents(cluster, entries) == before

        async with cluster["m1"].serving():
            await run_command("--dir", folder.root, "model", "remove", job)
            await run_command("--dir", folder.root, "data", "remove", "rows", "--yes")
        end_downloads(folder)
        assert findings_of(folder) == []


async def test_damage_that_random_flips_rarely_cause_is_named_and_repaired(tmp_path):
    async with Cluster(4, network="memory") as cluster:
        await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
        complete_folder(cluster, cluster["m1"])
        operator = Operator(cluster, tmp_path)
        folder = cluster["m1"].folder
        entries, _ = JournalFile(folder).head()
        await operator.back_up()
        before = contents(cluster, entries)

        for name, prefix, bit in RARE_FLIPS:
            await operator.stop()
            path = folder.root / name
            content = bytearray(path.read_bytes())
            content[content.index(prefix) + len(prefix)] ^= bit
            path.write_bytes(content)

            naming = [finding for finding in findings_of(folder) if name in finding.says]
            assert naming, (name, prefix)
            await operator.follow(naming[-1].advice, path)

            assert findings_of(folder) == []
            assert contents(cluster, entries) == before


async def test_damaged_model_is_not_used_and_lost_journal_keeps_metrics(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        job = await populate(cluster, tmp_path)
        member = cluster["m1"]
        async with member.connect() as own:
            path = await own.models.file(job)
            sound, times = path.read_bytes(), path.stat()
            # A failing disk changes neither the size nor the time.
            path.write_bytes(sound[:-1] + bytes([sound[-1] ^ 1]))
            os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))

            with pytest.raises(LearnerError, match=r"is damaged.*model restore"):
                await own.models.predict(job, tmp_path / "training.csv")
            await own.models.restore(job)
            assert (await own.models.file(job)).read_bytes() == sound

        watch = SelfCheck(member.folder, read_settings(member.folder.root), member.keys, member.up.backend.status)
        member.up.capabilities.append(watch)
        address = f"127.0.0.1:{free_port()}"
        serving = asyncio.create_task(Metrics(address, member.folder, member.up.store.chain, member.up.backend).run())
        lost = member.folder.permits.rename(tmp_path / "lost")

        await scrubbed(watch)

        assert (await scrape(address))["lepton_problem", "permits"] == 1
        lost.rename(member.folder.permits)
        serving.cancel()
        await asyncio.wait([serving])


def end_downloads(folder):
    """Make the job old enough for a missing result to count."""
    for path in folder.models.glob("*/*"):
        os.utime(path, (0, 0))
