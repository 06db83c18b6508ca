"""The import of the joins, matches and exclusions that 0.6.0 kept in the vault."""

import json

from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.status import local_status
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder, Settings, write_settings
from node.core.permits.lineage import Step
from node.core.permits.status import Condition

ROOT = b"r" * 32


def ancestor(name, **fields):
    record = {"data": f"ada/{name}", "root": ROOT.hex(), "grant": None, "columns": [["patient", "id"]]}
    return record | {"labelled": [], "linkage": None, "has_keys": False} | fields


def upgraded(root, files):
    folder = Folder(root)
    write_settings(root, Settings(org="ada", listen="127.0.0.1:7000"))
    for name, text in files.items():
        (folder.vault / name).parent.mkdir(parents=True, exist_ok=True)
        (folder.vault / name).write_text(text)
    journal_of(folder).create()
    return folder


def test_upgrade_imports_matches_joins_and_exclusions(tmp_path):
    linked = ancestor("customers", linkage="11" * 32, has_keys=True)
    files = {
        "derivations/matched.json": json.dumps([linked]),
        "derivations/cohort.json": json.dumps([ancestor("matched"), linked, ancestor("visits")]),
        f"exclusions/retired/{ROOT.hex()}": "visits",
    }

    lineage = lineage_of(upgraded(tmp_path, files))

    join = lineage.derivation("ada/cohort", ROOT)
    assert (join.step, [source.data for source in join.sources]) == (Step.JOIN, ["ada/matched", "ada/visits"])
    assert join.sources[1].names == {"patient": "id"}
    match = lineage.derivation("ada/matched", ROOT)
    assert (match.step, match.sources[0].has_keys) == (Step.LINKAGE, True)
    assert lineage.descendants(["ada/customers"]) == ["ada/cohort", "ada/matched"]
    assert lineage.retired_by(ROOT) == "ada/visits"


def test_damaged_list_of_sources_leaves_its_data_set_unusable(tmp_path):
    folder = upgraded(tmp_path, {"derivations/cohort.json": '[{"data": '})

    assert local_status(folder, "ada", SelectedDataSet("ada/cohort", 1)).condition is Condition.FORBIDDEN
