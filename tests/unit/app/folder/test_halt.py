"""The height to halt at, in the member's folder."""

from pathlib import Path

import pytest

from node.app.folder.halt import read_halt, write_halt
from node.app.folder.settings import SettingsError
from node.base.types import Height


def test_a_height_to_halt_at_is_kept_in_the_folder(tmp_path: Path):
    path = tmp_path / "halt-at"
    assert read_halt(path) is None
    write_halt(path, Height(120))
    assert read_halt(path) == 120
    assert path.stat().st_mode & 0o777 == 0o600
    write_halt(path, None)
    write_halt(path, None)
    assert read_halt(path) is None


@pytest.mark.parametrize("text", ["", "soon", "-4", "1.5"])
def test_a_halt_file_that_holds_no_height_is_an_error_in_words(tmp_path: Path, text):
    path = tmp_path / "halt-at"
    path.write_text(text)
    with pytest.raises(SettingsError, match="write a whole number"):
        read_halt(path)
