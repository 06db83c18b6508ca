"""Users' code forks its processes, unless it chooses another method."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(("choice", "expected"), [("", "fork"), ("multiprocessing.set_start_method('spawn')", "spawn")])
def test_a_program_forks_unless_it_chooses(choice, expected):
    program = f"import multiprocessing\n{choice}\nprint(multiprocessing.get_start_method())"
    code = f"from node.base.sandbox.source import run_source; run_source({program!r})"

    assert subprocess.check_output([sys.executable, "-c", code], text=True).strip() == expected
