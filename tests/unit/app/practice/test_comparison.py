"""The baselines of a practice run."""

import sys

from node.app.practice.comparison import measure, program_output
from node.app.practice.plan import Scenario, Share


def test_a_programs_output_goes_to_a_log(tmp_path, capsys):
    log = tmp_path / "baselines.log"

    with program_output(log, print):
        print("epoch 1")
        print("a warning", file=sys.stderr)

    assert log.read_text() == "epoch 1\na warning\n"
    assert capsys.readouterr() == (f"The program's output from the baselines is in {log}\n", "")


def test_a_silent_program_leaves_no_log(tmp_path, capsys):
    with program_output(tmp_path / "baselines.log", print):
        pass

    assert not list(tmp_path.iterdir())
    assert capsys.readouterr() == ("", "")


def test_a_script_in_a_scenarios_folder_has_no_baselines(tmp_path):
    config = {"script": "train.py", "initial_arrays": "initial"}
    model = {"kind": "program", "source": "pass", "config": config, "files": {"initial": "0" * 64}}
    scenario = Scenario("own", "", "", tmp_path, 1, {"model": model}, {"east": "east"}, {})
    shares = [Share("east", tmp_path / "train", tmp_path / "test")]

    assert measure(scenario, shares, 1, b"", print, print) is None
