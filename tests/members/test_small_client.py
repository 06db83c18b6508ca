"""Commands without the packages that the small client lacks. The setup `laptop` really installs that client."""

import sys

import pytest

from node.base.extras import COMPLETE_MODULES
from node.testing.cluster import Cluster
from tests.members.test_remote import register, server
from tests.members.test_web import dashboard
from tests.tools.remote_user import token_of, use_laptop
from tests.tools.sharing import add_rows
from tests.tools.small_client import Laptop, fill_in, proposed_id, write_patients


@pytest.mark.real_exec
async def test_an_analyst_drafts_from_the_catalog_and_saves_a_figure(monkeypatch, tmp_path):
    folder = use_laptop(monkeypatch, tmp_path / "laptop")
    laptop = Laptop(sys.executable, tuple(COMPLETE_MODULES))
    async with server() as (member, url, local):
        await register(local, write_patients(tmp_path / "patients.csv"))
        monkeypatch.setenv("LEPTON_REMOTE", url)
        monkeypatch.setenv("LEPTON_TOKEN", token_of(member, "ana", "analyst"))

        await laptop.lepton("study", "new", "--from-catalog", "patients")
        fill_in(folder / "study.toml")
        with (folder / "study.toml").open("a") as file:
            file.write('[derived]\ndecade = "age / 10"\ngroup = "cut(age, c(-Inf, 50, Inf))"\n')
        study = proposed_id(await laptop.lepton("study", "propose", "study.toml"))
        await local.studies.approve(study, data_set="patients")
        assert "(-Inf,50]" in await laptop.lepton("study", "show")
        files = [word for suffix in ("svg", "csv", "xlsx", "html") for word in ("--out", f"fit.{suffix}")]
        printed = await laptop.lepton("stats", "glm", "age ~ ward", "--family", "gaussian", *files)

    assert r"\u5185\u79d1" in printed
    assert "内科" in (folder / "fit.svg").read_text("utf-8")


@pytest.mark.tier("release")
@pytest.mark.real_exec
async def test_approver_decides_on_linkages(monkeypatch, tmp_path):
    use_laptop(monkeypatch, tmp_path / "laptop")
    laptop = Laptop(sys.executable, tuple(COMPLETE_MODULES))
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (m1, login, _),
        cluster["m2"].connect() as m2,
    ):
        for org in ("m1", "m2"):
            await add_rows(cluster, f"{org}/patients", "nid,age\n1,50\n2,60\n", tmp_path)
        wanted = await m2.linkages.propose("patients", id_columns="nid", partner="m1", purpose="count")
        unwanted = await m2.linkages.propose("patients", id_columns="nid", partner="m1", purpose="count")
        await cluster.until_height(cluster["m2"].height)
        monkeypatch.setenv("LEPTON_REMOTE", login.address)
        monkeypatch.setenv("LEPTON_TOKEN", token_of(m1, "approver", "approver"))

        assert "by m2 to m1" in await laptop.lepton("linkage", "show", wanted.id)
        await laptop.lepton("linkage", "refuse", unwanted.id)
        await laptop.lepton("linkage", "approve", wanted.id, "--dataset", "patients", "--ids-max", 9, "--yes", "--wait")
        terms = ("--id", "nid", "--with", "m2", "--for", "count")
        own = proposed_id(await laptop.lepton("linkage", "propose", "patients", *terms, "--yes"))
        await laptop.lepton("linkage", "stop", own)

        states = {linkage["id"]: linkage["state"] for linkage in m1.up.backend.read("linkages", {})}
        assert states == {wanted.id: "done", unwanted.id: "refused", own: "stopped"}
