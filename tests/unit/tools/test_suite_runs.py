"""What pytest collects, runs and records in a small checkout with the project's own plugins."""

import json
import re
import shutil
import subprocess
import sys

import pytest

from tests.tools import ROOT
from tests.tools.suites.command import parse, pytest_arguments

pytestmark = pytest.mark.tier("release")

# The markers in these files are written with TIER, so that they don't count as markers of this file.
MIXED = """
import pytest
def test_plain(): ...
@TIER("quick")
def test_quick(): ...
@TIER("ci")
@pytest.mark.parametrize("_", [0, pytest.param(1, marks=TIER("release"))])
def test_variant(_): ...
"""
# A daemon: its parent exits first.
ORPHAN = """
import subprocess, sys
SPIN = "import os, time\\nif os.fork() == 0:\\n    while time.process_time() < 1: pass"
def test_it():
    subprocess.run([sys.executable, "-c", SPIN], capture_output=True)
"""


class Checkout:
    def __init__(self, root):
        self.root = root
        for name in ("pyproject.toml", "tests/__init__.py", "tests/tools/__init__.py"):
            self.write(name, (ROOT / name).read_text())
        shutil.copytree(ROOT / "tests" / "tools" / "suites", root / "tests" / "tools" / "suites")
        shutil.copy(ROOT / "tests" / "tools" / "podman.py", root / "tests" / "tools")
        self.write("tests/conftest.py", "pytest_plugins = ['tests.tools.suites.selection']")
        self.write("tests/durations.json", "{}")

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text.replace("TIER", "pytest.mark.tier"))

    def run(self, line):
        plan = parse(line.split())
        arguments = pytest_arguments(plan.setups[-1], plan.tiers, plan.arguments, cores=1)
        command = [sys.executable, "-m", "pytest", *arguments]
        return subprocess.run(command, cwd=self.root, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def passed(self, line):
        output = self.run(f"{line} -n0 -rp").stdout
        return set(re.findall(r"PASSED tests/(\w+)/test_it.py::test_(\S+)", output))


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_each_test_is_in_exactly_one_tier(checkout):
    checkout.write("tests/unit/test_it.py", MIXED)
    checkout.write("tests/new/test_it.py", MIXED)

    quick = checkout.passed("")
    ci = checkout.passed("--suite ci --skip-earlier")
    release = checkout.passed("--suite release --skip-earlier")

    assert quick == {("unit", "plain"), ("unit", "quick"), ("new", "quick")}
    assert ci == {("new", "plain"), ("unit", "variant[0]"), ("new", "variant[0]")}
    assert release == {("unit", "variant[1]"), ("new", "variant[1]")}


def test_files_of_later_tiers_are_not_imported(checkout):
    checkout.write("tests/unit/test_it.py", "def test_it(): ...")
    checkout.write("tests/unit/test_later.py", 'import pytest\npytestmark = TIER("ci")\nraise ImportError')
    checkout.write("tests/members/test_it.py", "raise ImportError")

    assert checkout.run("-n0").returncode == 0
    assert "2 errors" in checkout.run("--suite ci -n0").stdout


@pytest.mark.parametrize("marker", ['pytestmark = TIER("CI")', '@TIER("c" + "i")'])
def test_tier_that_the_text_does_not_show_is_rejected(checkout, marker):
    checkout.write("tests/unit/test_it.py", f"import pytest\n{marker}\ndef test_it(): ...")

    run = checkout.run("-n0")

    assert run.returncode != 0
    assert "test_it.py::test_it has the tier" in run.stdout


@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_resumed_run_repeats_only_what_has_not_passed(checkout, workers):
    checkout.write("tests/unit/test_it.py", "def test_a(): ...\ndef test_b(): assert False\n")
    line = f"--suite release --progress={checkout.root / 'progress'} -rp {workers}"
    assert checkout.run(line).returncode == 1
    checkout.write("tests/unit/test_it.py", "def test_a(): ...\ndef test_b(): ...\n")

    assert re.findall(r"PASSED \S+::(\w+)", checkout.run(line).stdout) == ["test_b"]


def test_run_starts_with_the_longest_file_and_reports_failures_at_once(checkout):
    for name in "ab":
        checkout.write(f"tests/test_{name}.py", f"def test_it(): raise ValueError('from {name}')")
    checkout.write("tests/durations.json", json.dumps({"ci": {"tests/test_a.py": 1, "tests/test_b.py": 900}}))

    progress = checkout.run("--suite ci -n1").stdout.partition("= FAILURES =")[0]

    assert progress.index("ValueError: from b") < progress.index("FAILED in call: tests/test_a.py::test_it")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
def test_record_includes_orphans_and_keeps_the_files_that_did_not_run(checkout):
    checkout.write("tests/test_orphan.py", ORPHAN)
    checkout.write("tests/test_other.py", "def test_it(): ...")
    checkout.write("tests/durations.json", json.dumps({"ci": {"tests/test_other.py": 7, "tests/test_gone.py": 1}}))
    # Without the conversion to the reference machine's seconds.
    checkout.write(
        "tests/conftest.py",
        "from tests.tools.suites import recording\n"
        "recording.time_fixed_work = lambda: recording.REFERENCE_WORK_S\n"
        "pytest_plugins = ['tests.tools.suites.selection']",
    )

    run = checkout.run("--record-durations tests/test_orphan.py")

    assert run.returncode == 0, run.stdout
    record = json.loads((checkout.root / "tests" / "durations.json").read_text())["ci"]
    assert record.keys() == {"tests/test_orphan.py", "tests/test_other.py"}
    assert record["tests/test_orphan.py"] >= 0.9
    assert record["tests/test_other.py"] == 7


def test_part_of_a_file_is_not_recorded(checkout):
    checkout.write("tests/test_it.py", "def test_it(): ...")

    assert "measures whole files" in checkout.run("--record-durations -k it").stdout
