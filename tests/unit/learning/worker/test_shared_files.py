"""Which data a Dask worker reads in place, and what it does if it sees other files there than the daemon."""

import pytest

import node
from node.edge.compute.settings import Compute
from node.learning.worker.host import Host
from node.learning.worker.launch import Launch
from node.learning.worker.remote import _list
from node.learning.worker.shared_files import fingerprint

LAUNCH = Launch((), {}, None, source="")
SETTINGS = {"version": node.__version__, "memory_mb": None, "unconfined": False, "device": "cpu", "threads": 1}


@pytest.fixture
def scans(tmp_path):
    (tmp_path / "shared" / "scans").mkdir(parents=True)
    (tmp_path / "shared" / "scans" / "1.txt").write_text("one")
    return tmp_path / "shared" / "scans"


def test_a_link_into_a_shared_folder_is_read_in_place(scans, tmp_path):
    (tmp_path / "link").symlink_to(scans)

    data = _list(tmp_path / "link", LAUNCH, [str(tmp_path / "shared")])

    assert (data.in_place, data.files, data.notes) == (scans, {}, ())


def test_data_that_leads_outside_the_shared_folders_is_copied_with_a_note(scans, tmp_path):
    (tmp_path / "shared-not").mkdir()
    (tmp_path / "shared-not" / "2.txt").write_text("two")
    (scans / "2.txt").symlink_to(tmp_path / "shared-not" / "2.txt")

    data = _list(scans, LAUNCH, [str(tmp_path / "shared")])

    assert (data.in_place, list(data.files)) == (None, ["data/scans/1.txt", "data/scans/2.txt"])
    assert "is copied to the Dask worker" in data.notes[-1]


@pytest.mark.parametrize("change", ["edited", "missing", "no outputs"])
async def test_a_worker_that_sees_other_files_refuses_to_train(scans, tmp_path, change):
    link, frames = {"do": "link", "path": "data/scans", "target": str(scans), "fingerprint": fingerprint(scans)}, []
    settings = SETTINGS | {"workers": 1}
    if change == "edited":
        (scans / "1.txt").write_text("another")
    elif change == "missing":
        scans.rename(tmp_path / "elsewhere")
    else:
        settings |= {"outputs": str(tmp_path / "shared" / "outputs"), "outputs_advice": ""}
    host = Host(tmp_path / "host", 1, settings, "", lambda header, _parts: frames.append(header))

    await host._handle(link, [])
    await host._handle({"do": "call"}, [])

    assert [frame["kind"] for frame in frames] == ["unusable"]
    assert f"does not see the same {tmp_path}/shared/" in frames[0]["reason"]


def test_shared_folders_must_be_absolute():
    with pytest.raises(ValueError, match="takes absolute paths, not '~/data'"):
        Compute(shared_folders=("~/data",))
