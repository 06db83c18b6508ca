"""A caller that loads a whole table has it parsed once, and gets the rows that streaming yields."""

import pytest

from node.analytics.data.drafting import draft_plan
from node.app.authoring.drafts.job import draft_from_rows
from node.tables import delimited, encoding, file_source, open_rows

HEADER = "patient_id;weight;ward;ill\n"
ROWS = [
    f"{row % 40};{'NA' if row % 9 == 0 else f'{60 + row % 31},5'};{'AB?'[row % 3]};{row % 2}\n" for row in range(200)
]


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.csv").write_text("".join([HEADER, *ROWS[:90], ";;;\n", HEADER, *ROWS[90:], "Source: registry\n"]))
    return tmp_path / "rows.csv"


@pytest.mark.parametrize("options", [{}, {"columns": ["Weight"], "only": True}, {"columns": ["absent"], "only": True}])
def test_rows_kept_in_memory_equal_streamed_rows(path, monkeypatch, options):
    monkeypatch.setattr(encoding, "PIECE_BYTES", 256)

    streamed, kept = (list(open_rows(file_source(path), in_memory=keeps, **options).batches) for keeps in (False, True))

    assert len(kept) > 5
    assert sum(len(batch.rows) for batch in kept) == len(ROWS)
    for one, other in zip(streamed, kept, strict=True):
        assert (one.rows.tolist(), one.cells, one.broken) == (other.rows.tolist(), other.cells, other.broken)


@pytest.mark.parametrize(
    "draft", [lambda path: draft_from_rows(path, "ill"), lambda path: draft_plan(file_source(path))]
)
def test_drafting_parses_the_file_once(path, monkeypatch, draft):
    calls, read_csv = [], delimited.csv.read_csv
    monkeypatch.setattr(
        delimited.csv, "read_csv", lambda *args, **options: calls.append(1) or read_csv(*args, **options)
    )

    draft(path)

    assert len(calls) == 1
