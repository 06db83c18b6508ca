"""Writing predictions next to the input rows."""

import pytest

from node.api.models import Predictions
from node.tables import TableError


def test_only_the_predictions_are_written_if_a_program_read_a_file_that_is_no_table(tmp_path):
    data, out = tmp_path / "rows.csv", tmp_path / "out.csv"
    data.write_text("1.5,0.2\n3.1,4.7\n")

    (note,) = Predictions([0.25, 0.5], {"p": [0.25, 0.5]}, source=data, is_opaque=True).write(data, out)

    assert "wrote only the predictions" in note
    assert out.read_text(encoding="utf-8-sig").split() == ["example,p", "0,0.25", "1,0.5"]
    with pytest.raises(TableError, match="header"):
        Predictions([0.25, 0.5], {"p": [0.25, 0.5]}, source=data).write(data, tmp_path / "other.csv")
