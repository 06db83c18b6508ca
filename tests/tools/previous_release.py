"""Takes the previous release from git, for the rolling upgrade test and the benchmarks."""

import compileall
import shutil
import subprocess
from pathlib import Path

from tests.tools import ROOT

RELEASE, RELEASE_VERSION, RELEASE_PROTOCOL = "05d26f6", "0.4.0", 3


def why_unavailable() -> str | None:
    """Why this checkout cannot provide the release; None if it can."""
    if shutil.which("git") is None:
        return f"git is not installed, so release {RELEASE} is not available"
    if subprocess.run(["git", "cat-file", "-e", RELEASE], cwd=ROOT, capture_output=True, check=False).returncode:
        return f"the git history of this copy does not contain release {RELEASE}"
    return None


def extract(folder: Path, *paths: str) -> Path:
    """Copy these paths of the release into `folder`, and return it."""
    archive = subprocess.check_output(["git", "archive", RELEASE, *paths], cwd=ROOT)
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    # With PYTHONDONTWRITEBYTECODE, each of its processes would compile the sources again.
    compileall.compile_dir(folder, quiet=2)
    return folder
