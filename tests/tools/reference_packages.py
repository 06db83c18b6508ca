"""Installs the packages that statistics are compared with, outside the project's environment."""

import subprocess
import sys
from pathlib import Path

from tests.tools import ROOT

REQUIREMENTS = ("statsmodels>=0.14", "lifelines>=0.30")
FOLDER = ROOT / "build" / "reference-packages"


def installed() -> Path:
    """The folder to put on the module search path."""
    stamp, wanted = FOLDER / "requirements.txt", "\n".join((f"# {sys.version}", *REQUIREMENTS))
    if not stamp.exists() or stamp.read_text() != wanted:
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--upgrade"]
        subprocess.run([*pip, "--target", FOLDER, *REQUIREMENTS], check=True)
        stamp.write_text(wanted)
    return FOLDER
