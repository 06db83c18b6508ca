"""The manual's notebooks run from their first cell to their last, and show a plot."""

import nbformat
import pytest
from nbclient import NotebookClient

from tests.tools import ROOT

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

FORKING = f"""
import sys
sys.path.append({str(ROOT)!r})
from tests.tools import cheap_keys
from tests.tools.forking.client import LAUNCHER
cheap_keys.install()
LAUNCHER.install()
LAUNCHER.is_enabled = sys.platform == "linux"
"""
"""What tests/conftest.py does for pytest's own process."""


@pytest.mark.parametrize(("name", "kind", "plot"), [("notebook", "image/png", ""), ("statistics", "text/html", "<svg")])
async def test_the_notebook_runs_and_plots(name, kind, plot):
    notebook = nbformat.read(ROOT / "docs" / f"{name}.ipynb", as_version=4)
    notebook.cells.insert(0, nbformat.v4.new_code_cell(FORKING))

    await NotebookClient(notebook, timeout=500, kernel_name="python3").async_execute()

    outputs = [output for cell in notebook.cells if cell.cell_type == "code" for output in cell.outputs]
    assert any(plot in output.data[kind] for output in outputs if kind in output.get("data", {}))
    assert not [output for output in outputs if output.output_type == "error"]
