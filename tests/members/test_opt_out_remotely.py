"""Opt-outs and an agreement's statement through the HTTP API and the small client."""

import json
import sys

import pytest

from node.api import InvalidArgument
from node.api.remote import Forbidden, RemoteMember
from node.app.documents.statement import verify_statement
from node.app.folder.audit_trail import AuditTrail
from node.base.extras import COMPLETE_MODULES
from node.ledger.contracts import agreements
from node.testing.cluster import Cluster
from tests.members.test_opt_out_elsewhere import ids_in, share_held_keys, table
from tests.members.test_web import dashboard
from tests.tools.remote_user import token_of
from tests.tools.sharing import add_rows, held_vault, say
from tests.tools.small_client import Laptop

pytestmark = pytest.mark.tier("release")


async def test_only_an_admin_excludes_erases_and_resumes(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        share_held_keys(monkeypatch, m1)
        for name in ("patients", "labs"):
            await add_rows(cluster, f"m1/{name}", table(7, "jane-doe", name), tmp_path)
        vault = held_vault(m1)
        admin, approver = (
            RemoteMember(login.address, token=token_of(m1, role, role), say=print) for role in ("admin", "approver")
        )
        async with admin, approver:
            for call in (
                lambda: approver.data.exclude("patients", column="id", ids=[7]),
                lambda: approver.data.erase(),
                lambda: approver.data.resume("patients"),
            ):
                with pytest.raises(Forbidden):
                    await call()
            with pytest.raises(InvalidArgument, match="either ids, or one uploaded file"):
                await admin._session.call("data.exclude", name="patients", column="id")
            with pytest.raises(InvalidArgument, match="invalid arguments"):
                await admin._session.call("data.exclude", name="patients", column="id", ids=str(m1.folder.settings))

            excluded = await admin.data.exclude("patients", column="id", ids=[7, "jane-doe"], also=["labs"])
            erased = await admin.data.erase()
            vault.pauses.add("labs", bytes(32), "an exclusion", ())
            await admin.data.resume("labs")

        assert (excluded.rows, excluded.outcome.accepted, excluded.also["labs"].rows) == (2, True, 2)
        assert sorted((each.name, each.version) for each in erased.removed) == [("labs", 1), ("patients", 1)]
        assert [ids_in(m1, name) for name in ("patients", "labs")] == [["patients"], ["labs"]]
        assert vault.pauses.names() == []
        trail = "".join(path.read_text() for path in AuditTrail(m1.folder).files())
        assert "jane-doe" not in trail
        assert all('"admin"' in line for line in trail.splitlines() if "persons-excluded" in line)


async def test_an_admin_sees_the_replaced_versions_and_resumes_a_paused_one(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        share_held_keys(monkeypatch, m1)
        for rows in ("key\n1\n2\n", "id\n3\n4\n", "id\n5\n6\n"):
            await add_rows(cluster, "m1/patients", rows, tmp_path)
        async with RemoteMember(login.address, token=token_of(m1, "ada", "admin"), say=print) as admin:
            excluded = await admin.data.exclude("patients", column="id", ids=[3])
            await admin.data.resume("patients", version=1)
            erased = await admin.data.erase()

        assert (excluded.replaced, erased.kept) == ({2: 4}, ())
        assert held_vault(m1).records.numbers("patients") == [3, 4, 5]


@pytest.mark.real_exec
async def test_small_client_uploads_ids_and_exports_a_statement_that_verifies(tmp_path, monkeypatch):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        share_held_keys(monkeypatch, m1)
        cluster.write_genesis("m1")
        await add_rows(cluster, "m1/patients", table("007", 8), tmp_path)
        download = (agreements.Operation.DOWNLOAD,)
        terms = agreements.Terms("Scoring", ("m1", "m2"), ("m1/patients",), ("tests",), download, 1 << 42, "")
        agreement = (await say(cluster, "m1", "agreements", "draft", terms)).hex()
        ids, out = tmp_path / "opt-outs.txt", tmp_path / "statement.json"
        ids.write_text("007\n")
        laptop = Laptop(sys.executable, tuple(COMPLETE_MODULES))

        async def run(role, *words):
            token = token_of(m1, f"{role}-{words[1].strip('-')}", role)
            return await laptop.lepton(*words, LEPTON_REMOTE=login.address, LEPTON_TOKEN=token, HOME=str(tmp_path))

        excluded = await run("admin", "data", "exclude", "patients", "--column", "id", "--ids", ids, "--yes")
        erased = await run("admin", "data", "erase", "--yes")
        printed = await run("viewer", "audit", "--agreement", agreement[:8], "--out", out)

        assert ("Removed 1 row" in excluded, "Erased version 1 of patients" in erased) == (True, True)
        assert ids_in(m1, "patients") == ["8"]
        assert "Scoring" in printed
        assert verify_statement(out, json.loads(out.read_text()), cluster.genesis)["agreement"] == agreement
