"""A program's output during the baselines stays off the result screen."""

import sys

from node.app.practice.comparison import program_output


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
