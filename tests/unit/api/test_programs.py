"""Inspection and dry runs of a program without a job file."""

import pytest

from node.api import Member
from node.api.programs import functions_in
from node.app.authoring.drafts.flower import _ENTRY
from node.base.ml.ports import LearnerError

SOURCE = """
import torch

def load_data(path, config):
    return torch.randn(40, 2), torch.arange(40) % 2

def build_model(config):
    return torch.load(config["files"]["weights.pt"])
"""


@pytest.mark.tier("release")
async def test_a_program_that_needs_the_jobs_files_is_pointed_to_job_check(tmp_path):
    (tmp_path / "mine.py").write_text(SOURCE)
    (tmp_path / "data.txt").write_text("unused")

    with pytest.raises(LearnerError, match=r"KeyError: 'weights.pt'.* lepton job check"):
        await Member(tmp_path / "member").programs.try_out(tmp_path / "mine.py", tmp_path / "data.txt")


def test_the_functions_that_a_flower_program_assigns_are_found(tmp_path):
    assert functions_in(tmp_path / "program.py", _ENTRY) >= {"load_data", "train", "evaluate", "loss", "predict"}


def test_variables_are_not_taken_for_functions(tmp_path):
    assert functions_in(tmp_path / "program.py", "run = start()\nloss = 0.0\ntrain = fit\n") == {"train"}
