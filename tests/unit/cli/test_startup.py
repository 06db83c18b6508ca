"""The commands that are typed most often import little. `scripts/bench startup` measures the time."""

import asyncio
import inspect
import subprocess
import sys

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from node.cli.lazy_commands import _PANELS
from node.cli.main import lepton
from node.testing.cluster import Cluster

pytestmark = pytest.mark.tier("ci")

# The import contracts in pyproject.toml don't see what a package's `__init__` or a library imports.
NEVER = {
    *("cryptography", "numpy", "psutil", "pyarrow", "sqlite3", "torch"),
    *("node.api", "node.base.types", "node.core", "node.engine", "node.learning", "node.ledger", "node.tables"),
}
RUN = """
import atexit, sys
from node.cli import main
atexit.register(lambda: print(*sys.modules, file=sys.stderr))
main()
"""


def run(*words):
    """Run a command in a new interpreter. Returns its output and the modules that it imported."""
    done = subprocess.run([sys.executable, "-P", "-c", RUN, *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout, set(done.stderr.split())


@pytest.mark.real_exec
def test_help_imports_no_command_and_no_client():
    output, modules = run("--help")

    assert "Get started" in output
    assert modules & (NEVER | {"asyncio", "grpc", "pydantic"}) == set()
    assert {name for name in modules if name.startswith("node.cli.")} == {
        f"node.cli.{name}"
        for name in ("accepting", "basics", "lazy_commands", "main", "ordering", "owner", "suggestions", "verbose")
    }


@pytest.mark.real_exec
@pytest.mark.parametrize(
    ("words", "title"), [(["status"], "ada in network"), (["job", "list"], "jobs"), (["study", "list"], "studies")]
)
async def test_status_and_lists_import_neither_the_ledger_nor_the_python_client(words, title):
    async with Cluster(["ada"], network="memory") as cluster:
        member = cluster["ada"]
        async with member.serving():
            output, modules = await asyncio.to_thread(run, "--dir", member.folder.root, *words)

    assert output.startswith(title)
    assert "node.edge.rpc.client" in modules
    assert modules & NEVER == set()


def imported_by(*modules):
    """The modules that a new interpreter has after it has imported these."""
    code = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    return set(subprocess.check_output([sys.executable, "-P", "-c", code], text=True).split())


@pytest.mark.real_exec
@pytest.mark.parametrize(
    "modules",
    [
        ("node.cli.jobs.actions", "node.api.jobs", "node.app.consent.datasets.data_import"),
        ("node.cli.compute.program", "node.api.jobs"),
    ],
    ids=["job approve", "program allow"],
)
def test_approving_imports_no_engine_worker_or_statistics(modules):
    unneeded = {"numpy", "pyarrow", "torch", "node.engine.tasks", "node.engine.training"}
    unneeded |= {"node.analytics.spec.query", "node.learning.worker.learner"}

    assert imported_by(*modules) & unneeded == set()


@pytest.mark.real_exec
def test_worker_of_a_script_imports_neither_torch_nor_the_training_contract():
    modules = imported_by("node.learning.worker.process", "node.learning.backends.scripts")

    assert modules & {"torch", "node.ledger.contracts.training"} == set()


def test_top_level_help_repeats_the_first_paragraph_of_each_command():
    group = get_command(lepton)
    summaries = {name: summary for commands in _PANELS.values() for name, (_, summary) in commands.items()}

    assert summaries == {
        name: inspect.cleandoc(group.get_command(None, name).help).partition("\n\n")[0] for name in summaries
    }


def test_mistyped_command_in_a_lazy_group_gets_a_suggestion():
    done = CliRunner().invoke(lepton, ["job", "lst"])

    assert done.exit_code == 2
    assert "No such command 'lst'. Did you mean 'list'?" in done.output
