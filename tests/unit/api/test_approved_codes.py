"""Which of an approval's missing codes apply to another file."""

import pytest

from node.api.errors import InvalidArgument
from node.api.training.approved_codes import with_approved_codes
from node.app.consent.entries.approvals import ApprovalOptions, with_options
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.core.permits import Kind, Name, Permit
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import canonical_json
from tests.tools.coded_rows import LOGISTIC

JOB = bytes(32)
COLUMNS = [
    {"kind": "numeric", "name": "chol"},
    {"kind": "boolean", "name": "smokes"},
    {"kind": "categorical", "name": "stage", "categories": ["1", "2", "3"]},
]
RECIPE = JobSpec.parse(canonical_json({**LOGISTIC, "label": "y", "columns": COLUMNS})).recipe


def hints(root, approved, given=()):
    options = ApprovalOptions(SelectedDataSet("ada/rows", 1, read_as=(f"missing={approved}",)), None)
    journal_of(Folder(root)).append(with_options(Permit(Name.of(Kind.JOB, JOB), "job"), options))
    return with_approved_codes(root, JOB, RECIPE, given, lambda note: None, labelled=True)


@pytest.mark.parametrize("pair", ["chol=0", "smokes=9", "stage=0", "y=9", "stage=Refused"])
def test_a_code_that_is_no_valid_value_applies_again(tmp_path, pair):
    assert hints(tmp_path, pair) == (f"missing={pair}",)


@pytest.mark.parametrize("pair", ["smokes=0", "stage=3", "y=0"])
def test_the_user_decides_on_a_code_that_is_also_a_valid_value(tmp_path, pair):
    with pytest.raises(InvalidArgument, match=f"--missing {pair}, but .* --real {pair}"):
        hints(tmp_path, pair)

    for hint in (f"missing={pair}", f"real={pair}"):
        assert hints(tmp_path, pair, [hint]) == (hint,)
