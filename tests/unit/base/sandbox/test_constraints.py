"""No hint about a program's requirements may break Lepton's own environment."""

import tomllib
from importlib import metadata
from pathlib import Path

import pytest

from node.base.sandbox.bundle import pack
from node.base.sandbox.requirements import CONSTRAINTS, RequirementError, install_command, require_installed


def test_the_constraints_are_leptons_dependencies():
    project = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())["project"]

    assert CONSTRAINTS.read_text().splitlines()[1:] == project["dependencies"]


@pytest.mark.parametrize("line", ["torch==2.8.0", "Torch~=2.9.1", "torch==2.8.*", "numpy>=1.26,<2", "protobuf>=99"])
def test_a_conflict_with_lepton_gets_no_install_command(line):
    with pytest.raises(RequirementError, match=r"but Lepton needs .* must relax") as raised:
        require_installed(pack("program.py", {"program.py": "", "requirements.txt": line}))

    assert "pip install" not in str(raised.value)


def test_installing_torchvision_keeps_torch():
    assert f" torch=={metadata.version('torch').partition('+')[0]} " in install_command("torchvision>=0.23")
