"""The R package, installed for the tests that scripts/test --with r runs."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[3] / "clients" / "r"


@pytest.fixture(scope="session")
def library(tmp_path_factory):
    folder = tmp_path_factory.mktemp("library")
    # `R CMD check` covers the help pages and the byte code.
    subprocess.run(
        ["R", "CMD", "INSTALL", "--no-docs", "--no-byte-compile", f"--library={folder}", PACKAGE], check=True
    )
    return folder


def r_environment(library, folder, **variables):
    """The environment for Rscript, with the package and no stored login."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("LEPTON_")}
    own = {"R_LIBS": str(library), "XDG_CONFIG_HOME": str(folder), "LC_ALL": "C.UTF-8"}
    # Compiling the functions takes longer than these short scripts run.
    return inherited | own | {"R_ENABLE_JIT": "0"} | variables


@pytest.fixture
def rscript(library, tmp_path):
    """Runs Rscript in an empty folder, with no stored login, and returns its output."""

    async def run(*words, fails=False, **variables):
        process = await asyncio.create_subprocess_exec(
            "Rscript",
            "--vanilla",
            *words,
            cwd=tmp_path,
            env=r_environment(library, tmp_path, **variables),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        try:
            output = (await process.communicate())[0].decode()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        assert bool(process.returncode) == fails, output
        return output

    return run
