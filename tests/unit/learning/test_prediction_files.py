"""With `keep_format`, predictions are written as their input was."""

import pytest

from node.api.models import Predictions

pytestmark = pytest.mark.tier("ci")

COLUMNS = {"risk": [0.25, -1.5]}


def written(tmp_path, content, *read_as, columns=COLUMNS, name="rows.csv"):
    (data := tmp_path / name).write_bytes(content)
    out = tmp_path / "out.csv"
    notes = Predictions([], columns, source=data).write(data, out, read_as=read_as, keep_format=True)
    return out.read_bytes(), notes


@pytest.mark.parametrize(
    ("mark", "encoding", "hints"),
    [
        ("", "utf-8", ()),
        ("\ufeff", "utf-8", ()),
        ("", "gb18030", ("encoding=gbk",)),
        ("\ufeff", "utf-16-le", ("encoding=utf-16",)),
        ("\ufeff", "utf-16-be", ("encoding=utf-16",)),
    ],
)
def test_the_encoding_the_mark_and_the_cells_stay_as_they_are(tmp_path, mark, encoding, hints):
    rows = "编号;sex;kg;seen\r\n007;0,0;1.061,5;31.01.2024\r\n\r\n张三;1,0;NA;01.02.2024\r\n"

    content, _ = written(tmp_path, (mark + rows).encode(encoding), *hints)

    expected = "编号;sex;kg;seen;risk\r\n007;0,0;1.061,5;31.01.2024;0,25\r\n张三;1,0;NA;01.02.2024;-1,5\r\n"
    assert content == (mark + expected).encode(encoding)


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("id,age\na,61\nb,40\n", "id,age,risk\na,61,0.25\nb,40,-1.5\n"),
        ("id;age\na;61\nb;40\n", "id;age;risk\na;61;0,25\nb;40;-1,5\n"),
        ("id;age\na;61.5\nb;40\n", "id;age;risk\na;61.5;0.25\nb;40;-1.5\n"),
        ("id\tage\na\t61,5\nb\t40\n", "id\tage\trisk\na\t61,5\t0,25\nb\t40\t-1,5\n"),
        ('id,age\na,"61,5"\nb,40\n', 'id,age,risk\na,"61,5","0,25"\nb,40,"-1,5"\n'),
        ("id;age\n=1+1;61\n;\nb;-4\n", "id;age;risk\n'=1+1;61;0,25\nb;-4;-1,5\n"),
    ],
)
def test_the_predictions_get_the_separator_and_the_decimal_mark(tmp_path, rows, expected):
    assert written(tmp_path, rows.encode())[0].decode() == expected


def test_a_class_that_the_encoding_lacks_makes_the_file_unicode(tmp_path):
    rows = "town;age\nKöln;61\nBonn;40\n".encode("cp1252")

    content, (note,) = written(tmp_path, rows, "encoding=cp1252", columns={"class": ["高", "低"]})

    assert content.decode() == "\ufefftown;age;class\nKöln;61;高\nBonn;40;低\n"
    assert "written as UTF-8" in note


def test_a_class_with_a_formula_after_a_comma_is_quoted_in_a_comma_file(tmp_path):
    content, _ = written(tmp_path, b"id;age\na;61\nb;40\n", columns={"class": ["x,=1+1", "y"]})

    assert content == b'id,age,class\na,61,"x,=1+1"\nb,40,y\n'


def test_another_format_gives_unicode_with_a_mark(tmp_path):
    content, _ = written(tmp_path, b'{"id": "a"}\n{"id": "b"}\n', name="rows.jsonl")

    assert content.decode() == "\ufeffid,risk\na,0.25\nb,-1.5\n"
