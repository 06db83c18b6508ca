"""The notebook of the manual runs from its first cell to its last, and plots what the members learnt."""

import nbformat
import pytest
from nbclient import NotebookClient

from tests.tools import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

NOTEBOOK = ROOT / "docs" / "notebook.ipynb"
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


async def test_the_notebook_trains_and_plots():
    notebook = nbformat.read(NOTEBOOK, as_version=4)
    notebook.cells.insert(0, nbformat.v4.new_code_cell(FORKING))

    await NotebookClient(notebook, timeout=500, kernel_name="python3").async_execute()

    outputs = [output for cell in notebook.cells if cell.cell_type == "code" for output in cell.outputs]
    assert any("image/png" in output.get("data", {}) for output in outputs)
    assert not [output for output in outputs if output.output_type == "error"]
