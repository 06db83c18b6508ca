"""Installs the packages that Lepton's results are compared with, outside the project's environment."""

import subprocess
import sys
from pathlib import Path

from tests.tools import ROOT

_XGBOOST = "xgboost-cpu" if sys.platform == "linux" else "xgboost"
"""On Linux, the full package brings GPU libraries."""
REQUIREMENTS = {
    "statistics": ("statsmodels>=0.14", "lifelines>=0.30"),
    "trees": (f"{_XGBOOST}>=3.1", "shap>=0.50", "pandas>=2.2"),
}


def installed(topic: str = "statistics") -> Path:
    """The folder to put on the module search path."""
    folder = ROOT / "build" / "reference-packages" / topic
    stamp, wanted = folder / "requirements.txt", "\n".join((f"# {sys.version}", *REQUIREMENTS[topic]))
    if not stamp.exists() or stamp.read_text() != wanted:
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--upgrade"]
        subprocess.run([*pip, "--target", folder, *REQUIREMENTS[topic]], check=True)
        stamp.write_text(wanted)
    return folder
