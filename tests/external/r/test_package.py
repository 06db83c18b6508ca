"""The package's own tests, and `R CMD check`. Run with scripts/test --with r."""

import shutil
import subprocess

import pytest

from node import __version__
from tests.external.r.conftest import PACKAGE


async def test_the_packages_own_tests_pass(rscript, tmp_path):
    # testthat writes into the tests' folder.
    shutil.copytree(PACKAGE / "tests", tmp_path, dirs_exist_ok=True)

    output = await rscript("testthat.R")

    assert "[ FAIL 0 |" in output


@pytest.mark.tier("release")
def test_r_cmd_check_has_no_error_warning_or_note(tmp_path, monkeypatch):
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    subprocess.run(["R", "CMD", "build", PACKAGE], cwd=tmp_path, check=True)
    # With an empty repository, the check downloads no package index.
    (tmp_path / "src" / "contrib").mkdir(parents=True)
    (tmp_path / "src" / "contrib" / "PACKAGES").touch()
    (tmp_path / ".Rprofile").write_text(f'options(repos = c(CRAN = "{tmp_path.as_uri()}"))\n')

    check = ["R", "CMD", "check", "--no-manual", f"lepton_{__version__}.tar.gz"]
    output = subprocess.run(check, cwd=tmp_path, capture_output=True, text=True, check=False).stdout

    assert "Status: OK" in output, output
