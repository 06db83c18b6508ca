"""What a program finds in a virtual environment, and how its versions are compared with a program's pins."""

import subprocess

import pytest

from node.app.authoring.drafts.script_sources import requirements_of
from node.app.consent.lifecycle.environments import (
    command_environment,
    named_environment,
    package_notes,
    unmet_requirements,
)
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.sandbox.bundle import pack
from node.base.sandbox.environments import ENVIRONMENT_VARIABLE, Environment, UnusableEnvironment
from node.base.sandbox.requirements import RequirementError
from tests.tools.environments import create_environment

pytestmark = pytest.mark.tier("ci")

PROBE = """
import importlib.util, psutil, rich, lepton
from importlib.metadata import version
print(rich.VERSION, version("rich"), version("psutil") == psutil.__version__, importlib.util.find_spec("pytest"))
"""


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return Environment("own", create_environment(tmp_path_factory.mktemp("own"), rich="1.0", ownlib="2.0", numpy="1.9"))


def program(requirements="", pins=""):
    return pack("program.py", {"program.py": "", "requirements.txt": requirements, "constraints.txt": pins})


def test_own_packages_come_first_and_lepton_adds_only_its_dependencies(environment, tmp_path):
    interpreter = environment.inspect()
    variables = interpreter.activate({}, tmp_path / "links")

    output = subprocess.check_output(interpreter.command(["python", "-P", "-c", PROBE]), env=variables, text=True)

    assert output.split() == ["1.0", "1.0", "True", "None"]


def test_unmet_pins_and_unsupported_versions_are_warnings(environment):
    pins = "ownlib==1.0\nRich<2\nabsent==3\nrich==9; python_version < '3'\n--invalid \x20option"

    _, differing, unsupported = map(Message, package_notes(program("ownlib", pins), environment))

    assert differing.fields["differences"] == "ownlib==1.0 (2.0 is installed)"
    assert unsupported.fields["differences"] == "numpy>=2 (1.9 is installed)"


def test_a_missing_package_is_an_error_with_the_environments_pip(environment):
    with pytest.raises(RequirementError, match=f"{environment.path}/bin/python -m pip install pytest"):
        package_notes(program("pytest"), environment)
    with pytest.raises(RequirementError, match=r"ownlib \(not installed\).*--environment"):
        package_notes(program("ownlib"), None)


def test_a_folder_without_python_says_how_to_create_one(tmp_path):
    with pytest.raises(UnusableEnvironment, match=f"-m venv {tmp_path}"):
        Environment("empty", tmp_path).inspect()


def test_an_environment_of_another_python_says_how_to_replace_it(tmp_path):
    python = tmp_path / "bin" / "python"
    python.parent.mkdir()
    python.write_text("""#!/bin/sh\necho '[[3, 11], "cpython-311-x86_64-linux-gnu", [], [], []]'\n""")
    python.chmod(0o700)

    with pytest.raises(UnusableEnvironment, match=rf"another Python \(3.11\).*-m venv {tmp_path}"):
        Environment("old", tmp_path).inspect()


def test_an_approval_takes_only_names_and_a_command_also_folders(tmp_path, environment, monkeypatch):
    (tmp_path / "node.toml").write_text('org = "a"\nlisten = "127.0.0.1:1"\n[learning.environments]\nlora = "envs/a"')
    lora = Environment("lora", tmp_path / "envs" / "a")

    assert named_environment(Folder(tmp_path), "lora") == command_environment(tmp_path, "lora") == lora
    assert command_environment(tmp_path, environment.path).path == environment.path
    with pytest.raises(UnusableEnvironment, match="which has: lora"):
        named_environment(Folder(tmp_path), str(environment.path))
    with pytest.raises(UnusableEnvironment, match="neither a folder nor a name"):
        command_environment(tmp_path, "lorra")
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, "lora")
    assert command_environment(tmp_path) == lora


def test_a_draft_lists_a_package_that_a_pth_file_adds(tmp_path):
    (other,) = create_environment(tmp_path / "other", ownlib="2.0", rich="1.0").glob("lib/*/site-packages")
    (own,) = create_environment(tmp_path / "own").glob("lib/*/site-packages")
    (own / "other.pth").write_text(f"{other}\n")

    interpreter = Environment("own", tmp_path / "own").inspect()

    assert requirements_of({"train.py": "import ownlib"}, [other / "ownlib.py"], interpreter.packages) == ["ownlib"]
    assert "rich" in [distribution.name for distribution in interpreter.borrowed], "a sandbox cannot see the other"


def test_unmet_requirements_name_the_environments_that_have_them(tmp_path, environment):
    names = f'own = "{environment.path}"\nabsent = "envs/a"'
    (tmp_path / "node.toml").write_text(f'org = "a"\nlisten = "127.0.0.1:1"\n[learning.environments]\n{names}')
    folder = Folder(tmp_path)

    assert unmet_requirements(folder, program("ownlib")).endswith("Approve its job with --environment own.")
    assert "pip install" in unmet_requirements(folder, program("ownlib>2"))
    assert unmet_requirements(folder, program()) == ""
