"""Recognizing ambiguous recipes, and copies of budgeted data in folders."""

from types import SimpleNamespace

import pytest
from PIL import Image

from node.app.consent.datasets.privacy_checks import require_no_budgeted_copy, why_inconsistent
from node.app.folder.settings import Folder
from node.app.folder.vaults import vault_of
from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.edge.storage import KeyName, held_key
from node.edge.vault import open_source


@pytest.fixture
def vault(tmp_path):
    return vault_of(Folder(tmp_path / "ada"), OrgId("ada"), [held_key(KeyName.DATA, 1, bytes(range(32)))])


@pytest.mark.parametrize(
    ("recipe", "is_refused"),
    [
        (b'{"seed":0}', False),
        (b'{"seed":0,"seed":0}', True),
        (b'{"model":{"kind":"logistic","kind":"program"}}', True),
        ('{"seed":0}'.encode("utf-8-sig"), True),
        ('{"seed":0}'.encode("utf-16"), True),
    ],
)
def test_a_recipe_that_parsers_could_read_differently_is_refused(recipe, is_refused):
    job = SimpleNamespace(terms=SimpleNamespace(recipe=recipe), privacy_cost=None, proposer="east", study=None)

    assert ("cannot be shown as it would be run" in (why_inconsistent(job) or "")) is is_refused


def test_a_budgeted_table_is_found_in_a_folder_under_any_name(tmp_path, vault):
    table, copy = tmp_path / "rows.csv", tmp_path / "data" / "deep" / "renamed.bin"
    table.write_text("age,ill\n30,1\n")
    vault.add(open_source(table), "rows", label="", purpose="", now_ms=1)
    copy.parent.mkdir(parents=True)
    copy.write_text("age,ill\n31,1\n")
    require_no_budgeted_copy(tmp_path / "data", {"ada/rows"}, vault)

    copy.with_name("link").symlink_to(table)

    require_no_budgeted_copy(tmp_path / "data", {"ada/other"}, vault)
    with pytest.raises(LearnerError, match="--dataset ada/rows"):
        require_no_budgeted_copy(tmp_path / "data", {"ada/rows"}, vault)


def test_a_budgeted_folder_of_images_is_recognized(tmp_path, vault):
    for name, size in (("scans", 4), ("other", 40)):
        (tmp_path / name).mkdir()
        for number in range(2):
            Image.new("L", (size, size), number).save(tmp_path / name / f"{number}.png")
    vault.add(open_source(tmp_path / "scans"), "scans", label="", purpose="", now_ms=1)

    require_no_budgeted_copy(tmp_path / "other", {"ada/scans"}, vault)
    with pytest.raises(LearnerError, match="a copy of ada/scans"):
        require_no_budgeted_copy(tmp_path / "scans", {"ada/scans"}, vault)
