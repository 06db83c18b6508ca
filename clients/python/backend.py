"""Builds the small client from the checkout's sources, which are outside this folder.

It copies them into a temporary folder and runs setuptools there. Symbolic links would not survive a checkout on
Windows. A source distribution contains the copies, so it builds in the same way.
"""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any

from setuptools import build_meta

HERE = Path(__file__).resolve().parent
OWN_FILES = ("README.md", "backend.py", "pyproject.toml")
PACKAGES = ("lepton", "node")
SUFFIXES = (".py", ".pyi", ".toml", ".typed")


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    """The hook of PEP 517."""
    out = Path(wheel_directory).resolve()
    with _in_copy():
        return build_meta.build_wheel(str(out), config_settings)


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    """The hook of PEP 517."""
    out = Path(sdist_directory).resolve()
    with _in_copy():
        Path("MANIFEST.in").write_text("include backend.py\n")
        return build_meta.build_sdist(str(out), config_settings)


@contextmanager
def _in_copy() -> Iterator[None]:
    root = HERE if (HERE / "PKG-INFO").exists() else HERE.parents[1]
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        for path in (root / "LICENSE", *(HERE / name for name in OWN_FILES)):
            shutil.copyfile(path, path.name)
        for package in PACKAGES:
            for path in (root / package).rglob("*"):
                if path.suffix in SUFFIXES:
                    _copy_source(path, path.relative_to(root))
        yield


def _copy_source(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    # Git for Windows changes line endings, and built-in programs are recognized by the digest of their source.
    target.write_bytes(source.read_bytes().replace(b"\r\n", b"\n"))
