"""Where `lepton spawn` puts a network, as far as it says so before it starts one."""

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton


@pytest.mark.parametrize("words", [["spawn", "--dir", "{}"], ["--dir", "{}", "spawn"]])
def test_a_folder_that_has_something_is_refused_on_either_side_of_the_command(tmp_path, words):
    (tmp_path / "letter").write_text("Dear")

    done = CliRunner().invoke(lepton, [word.format(tmp_path) for word in words])

    assert f"{tmp_path} is not empty; choose another folder with --dir" in str(done.exception)
    assert [path.name for path in tmp_path.iterdir()] == ["letter"]
