"""A proposer cannot share package metadata, whose entry points would load code that nobody reviewed."""

import pytest

from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import with_program
from node.base.sandbox.extra_files import ExtraFileError, ExtraFiles, digest_of
from tests.unit.base.sandbox.test_bundle import write

METADATA = [
    "plugin-1.0.dist-info/entry_points.txt",
    "plugin.DIST-INFO/entry_points.txt",
    "plugin.egg-info/entry_points.txt",
    "plugin.egg-info",
    "lib/plugin.egg/EGG-INFO/entry_points.txt",
    "plugin.egg-link",
]


@pytest.fixture
def shared(tmp_path):
    """A store with a file that a proposer has shared, and its digest."""
    file = write(tmp_path / "store" / "job", {"file": "[torch.backends]\nx = os:abort\n"}) / "file"
    return ExtraFiles(store=tmp_path / "store"), file.rename(file.with_name(digest_of(file))).name


@pytest.mark.parametrize("name", METADATA)
def test_a_worker_never_gets_shared_metadata(shared, name):
    files, digest = shared

    with pytest.raises(ExtraFileError, match="needs the file"):
        files.find(name, digest)


def test_weights_with_the_suffix_pth_can_be_shared(shared):
    files, digest = shared

    assert files.find("weights.pth", digest).name == digest


@pytest.mark.parametrize("name", METADATA)
def test_a_job_file_cannot_share_metadata(tmp_path, name):
    write(tmp_path, {name: "x"})
    model = {"file": "perceptron", "files": [name.partition("/")[0]], "share_files": True}

    with pytest.raises(JobFileError, match="is code"):
        with_program(tmp_path / "job.toml", {"model": model})
