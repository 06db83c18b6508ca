"""A study without the packages that the small client lacks. The suite `laptop` really installs that client."""

import sys

import pytest

from node.base.extras import COMPLETE_MODULES
from tests.members.test_remote import register, server
from tests.tools.remote_user import token_of, use_laptop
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
