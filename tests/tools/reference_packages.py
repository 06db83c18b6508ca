"""Installs the packages that Lepton's results are compared with, outside the project's environment."""

import json
import os
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.tools import ROOT

_XGBOOST = "xgboost-cpu" if sys.platform == "linux" else "xgboost"
"""On Linux, the full package brings GPU libraries."""
REQUIREMENTS = {
    "statistics": ("statsmodels>=0.14", "lifelines>=0.30"),
    "trees": (f"{_XGBOOST}>=3.1", "shap>=0.50", "pandas>=2.2"),
    "history": ("pandas>=2.2",),
    "tables": ("pandas>=2.2",),
    # Its 8-bit quantization converts an array to a scalar, which later versions of NumPy refuse.
    "hivemind": ("hivemind==1.1.12", "numpy<2.4"),
    "nvflare": ("nvflare==2.9.0", "tensorboard"),
    "linkage": ("openmined-psi==2.0.6",),
    "lora": ("transformers==5.27.1", "peft==0.22.0", "accelerate==1.16.0"),
    "segmentation": ("monai==1.6.2", "nibabel==5.5.0"),
    "pretrained": ("timm==1.1.0", "torchvision==0.29.2", "transformers==5.27.1"),
}
BORROWING = ("hivemind", "lora", "segmentation", "pretrained", "nvflare")
"""Topics that use whichever of their dependencies the project has, to save a download of torch."""
_PIP = (sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check")


def installed(topic: str = "statistics") -> Path:
    """The folder to put on the module search path."""

    def install(folder: Path) -> None:
        packages = ("--no-deps", *_missing(REQUIREMENTS[topic])) if topic in BORROWING else REQUIREMENTS[topic]
        subprocess.run([*_PIP, "--upgrade", "--target", folder, *packages], check=True)

    return _up_to_date(topic, install)


def environment(topic: str) -> Path:
    """The `bin` folder of a virtual environment with the topic's packages, which borrows the project's others."""

    def install(folder: Path) -> None:
        venv.create(folder, clear=True, symlinks=True)
        packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
        (packages / "project.pth").write_text(sysconfig.get_path("purelib"))
        # pip never changes a package outside the environment that it runs in.
        subprocess.run([folder / "bin/python", *_PIP[1:], *REQUIREMENTS[topic]], check=True)

    return _up_to_date(topic, install) / "bin"


@contextmanager
def on_python_path(topic: str) -> Iterator[None]:
    """Let child processes, such as the simulator's, import a topic's packages."""
    before = os.environ.get("PYTHONPATH", "")
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (str(installed(topic)), before)))
    try:
        yield
    finally:
        os.environ["PYTHONPATH"] = before


def _up_to_date(topic: str, install: Callable[[Path], None]) -> Path:
    """The topic's folder, which is installed again if its requirements have changed."""
    folder = ROOT / "build" / "reference-packages" / topic
    stamp, wanted = folder / "requirements.txt", "\n".join((f"# {sys.version}", *REQUIREMENTS[topic]))
    if topic in BORROWING:
        wanted += "\n" + (ROOT / "deploy" / "requirements.lock").read_text()
    if not stamp.exists() or stamp.read_text() != wanted:
        install(folder)
        stamp.write_text(wanted)
    return folder


def _missing(requirements: Sequence[str]) -> list[str]:
    """The pinned packages that the project's environment lacks for these requirements. Installs nothing."""
    report = subprocess.run([*_PIP, "--dry-run", "--report", "-", *requirements], check=True, stdout=subprocess.PIPE)
    return ["{name}=={version}".format(**package["metadata"]) for package in json.loads(report.stdout)["install"]]
