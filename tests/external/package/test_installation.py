"""Installs the last commit as users do, and runs `lepton spawn` with it. Run with scripts/test --with package.

This takes minutes, because each environment gets its own torch. With `-s`, it prints the wheel's files and size.
"""

import shutil
import subprocess
import sys
import venv
import zipfile
from collections import Counter

import pytest

from tests.tools import ROOT

pytestmark = pytest.mark.timeout(3600)

LOCK = ROOT / "deploy" / "requirements.lock"


def wheel(folder):
    """A wheel of a fresh clone, so that untracked files stay out of it."""
    clone = folder / "clone"
    subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
    pip = [sys.executable, "-m", "pip"]
    subprocess.run([*pip, "wheel", "--quiet", "--no-deps", "--wheel-dir", folder, clone], check=True)
    (built,) = folder.glob("*.whl")
    print_sizes(built)
    return built


def git_url(folder):
    return f"git+file://{ROOT}"


def print_sizes(path):
    with zipfile.ZipFile(path) as archive:
        files = archive.infolist()
    sizes = Counter()
    for file in files:
        package = "/".join(file.filename.split("/")[:2])
        sizes[package] += file.compress_size
    print(f"{path.name}: {path.stat().st_size:,} bytes, {len(files)} files")
    for package, size in sizes.most_common():
        print(f"  {size:>9,}  {package}")


@pytest.fixture
def commands(tmp_path):
    """The `bin` folder of an empty environment. It grows to gigabytes, so it is deleted afterwards."""
    home = tmp_path / "venv"
    venv.EnvBuilder(with_pip=True).create(home)
    yield home / "bin"
    shutil.rmtree(home)


@pytest.mark.parametrize("source", [wheel, git_url])
def test_installed_package_imports_and_spawns(source, commands, tmp_path):
    torch = next(line for line in LOCK.read_text().splitlines() if line.startswith("torch=="))
    for requirement in (torch, source(tmp_path)):
        subprocess.run([commands / "pip", "install", "--quiet", requirement], check=True)
    empty = tmp_path / "run"
    empty.mkdir()

    imports = "import lepton; [getattr(lepton, name) for name in lepton.__all__]"
    subprocess.run([commands / "python", "-c", imports], cwd=empty, check=True)
    subprocess.run([commands / "lepton", "spawn", "--json", "figures.json"], cwd=empty, check=True)

    assert sorted(path.name for path in empty.iterdir()) == ["clusters", "figures.json"]
