"""A Chinese page shows the errors of a study file, and a table's violations of its schema, without English."""

from types import SimpleNamespace

import pyarrow as pa
import pytest

from node.api.tables import DoesNotFit
from node.app.authoring.files.studyfile import StudyFileError, read_study_file
from node.ledger.contracts.schemas import SchemaColumn
from node.tables.raw import Batch
from node.tables.validation import Fitting
from node.web import replies
from node.web.i18n import Translations
from tests.tools.crawl.checks import COMMAND, ENGLISH
from tests.tools.message_templates import entry_of, templates

pytestmark = pytest.mark.tier("release")

HEAD = 'name = "a"\npurpose = "b"\nexpires = 2099-01-01\n'
AGE = "[columns.age]\nrange = [0, 120]\n"
PLAN_SOURCES = [f"analytics/spec/{name}.py" for name in ("plan", "plan_columns", "conditions", "fields", "derived")]
NOT_OF_FILES = ("{--derive}", "{lepton study amend}", "not canonical")
"""These mark the errors of an option, a query, or the encoding that a peer sent."""


def english_in(text):
    return ENGLISH.findall(COMMAND.sub("", Translations("zh").message(text)))


@pytest.mark.parametrize(
    "text",
    [
        f"{HEAD}qouta = 3\n{AGE}",
        f'{HEAD}quota = "many"\n{AGE}',
        f'{HEAD}owners = ["?"]\n{AGE}',
        f'{HEAD}queries = ["cuont"]\n{AGE}',
        f'{HEAD}disclosure = "exact"\nexclusive = true\n{AGE}',
        f'{HEAD}disclosure = "private"\nepsilon = 4.0\n{AGE}',
        f'{HEAD}{AGE}levels = ["x", "y"]\n',
        f"{HEAD}{AGE}[derived]\nold = 1\n",
        f'name = "a"\n{AGE}',
        f"{HEAD}[columns.age]\nrange = [120, 0]\n",
        f'{HEAD}disclosure = "private"\n{AGE}',
        f'{HEAD}disclosure = "private"\nepsilon = 4.0\n[columns.age]\n',
        f'{HEAD}[columns.sex]\nlevels = ["f", "f"]\n',
        f'{HEAD}{AGE}[cohorts.old]\nwhere = ["age >= x"]\n',
    ],
)
def test_an_error_of_a_study_file_is_translated(tmp_path, text):
    (tmp_path / "study.toml").write_text(text)

    with pytest.raises(StudyFileError) as refusal:
        read_study_file(tmp_path / "study.toml")

    assert english_in(str(refusal.value)) == []


def test_the_errors_of_a_plan_are_translated():
    of_plans = [one for one in templates() if one.file in PLAN_SOURCES and one.has_words]
    lacking = [one.text for one in of_plans if entry_of("zh", one) is None]

    assert [text for text in lacking if not any(mark in text for mark in NOT_OF_FILES)] == []


def test_a_page_lists_where_a_table_violates_its_schema(monkeypatch):
    monkeypatch.setattr(replies, "without_paths", lambda _, text: text)
    fitting = Fitting([SchemaColumn("age", "integer", "", "0", "120", (), "", True, True)], ["age", "town"])
    fitting.take(
        Batch(pa.array([1, 2]).to_numpy(), pa.record_batch({"age": ["130", "old"], "town": ["a", "b"]}), (), 0)
    )
    error = DoesNotFit("rows.csv", SimpleNamespace(schema="m1/people/1", fit=fitting.result()))

    facts = replies.failure_page(replies.Submission(None, "data.add", [], []), error).facts

    assert "Row 1, column age: not from 0 to 120" in facts["remarks"]
    assert len(facts["remarks"]) == 3
    assert [english_in(text) for text in (facts["why"], *facts["remarks"])] == [[]] * 4
