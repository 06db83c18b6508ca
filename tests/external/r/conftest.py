"""The R package, installed for the tests that scripts/test --suite r runs."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[3] / "clients" / "r"


@pytest.fixture(scope="session")
def library(tmp_path_factory):
    folder = tmp_path_factory.mktemp("library")
    subprocess.run(["R", "CMD", "INSTALL", f"--library={folder}", PACKAGE], check=True)
    return folder


@pytest.fixture
def rscript(library, tmp_path):
    """Runs Rscript in an empty folder, with no stored login, and returns its output."""

    async def run(*words, fails=False, **variables):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("LEPTON_")}
        environment |= {"R_LIBS": str(library), "XDG_CONFIG_HOME": str(tmp_path), "LC_ALL": "C.UTF-8", **variables}
        process = await asyncio.create_subprocess_exec(
            "Rscript",
            "--vanilla",
            *words,
            cwd=tmp_path,
            env=environment,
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
