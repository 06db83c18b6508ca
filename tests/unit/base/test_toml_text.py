"""No text can leave the value, key or comment that it is written into. The standard library's parser is the oracle."""

import tomllib

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from node.app.authoring.drafts.job import draft_from_rows
from node.app.authoring.files.schemafile import draft_text
from node.base.toml_text import comment, comment_line, setting
from node.tables import draft_columns, file_source, open_rows

pytestmark = pytest.mark.tier("ci")


@given(st.text())
@example('rows\nminimum = 1 #"\\\x7f\x1b\r\u2028')
def test_any_text_stays_in_its_place(text):
    lines = [comment_line(text), *comment(text), setting(text, {text: [text]}, text)]

    assert tomllib.loads("\n".join(lines)) == {text: {text: [text]}}


@given(st.text())
@example("a\x85b\u2028c")
def test_a_setting_that_is_commented_out_keeps_its_value(text):
    (line,) = comment_line(setting("name", text)).splitlines()

    assert tomllib.loads(line.removeprefix("# ")) == {"name": text}


def test_a_file_name_that_is_not_utf8_can_be_written():
    assert comment_line("rows\udcff.csv").encode() == rb"# rows\udcff.csv"


def test_names_of_files_and_categories_add_no_setting_to_a_draft(tmp_path):
    attack = "x\nminimum = 1 #"
    rows = "".join(f"{20 + row % 50},{'ab'[row % 7 < 3]},{row % 3 % 2}\n" for row in range(150))
    (table := tmp_path / f"{attack}.csv").write_text(f'age,ward,ill\n{rows}30,"{attack}",1\n')
    columns = draft_columns(open_rows(file_source(table)))

    job = draft_from_rows(table, "ill").text(source=table.name, out=attack, name="a", purpose="b")
    schema = draft_text(table.name, columns, "rows")

    assert tomllib.loads(job).keys() == {
        "name",
        "purpose",
        "rounds",
        "patience",
        "pooled_metrics",
        "aggregation",
        "recipe",
    }
    assert tomllib.loads(schema).keys() == {"name", "about", "column"}
    assert "\nminimum" not in job + schema
