"""`R CMD check`, which also runs the package's own tests. Run with scripts/test --suite r."""

import subprocess

from node import __version__
from tests.external.r.conftest import PACKAGE


def test_r_cmd_check_has_no_error_warning_or_note(tmp_path, monkeypatch):
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    subprocess.run(["R", "CMD", "build", PACKAGE], cwd=tmp_path, check=True)
    # With an empty repository, the check downloads no package index.
    (tmp_path / "src" / "contrib").mkdir(parents=True)
    (tmp_path / "src" / "contrib" / "PACKAGES").touch()
    (tmp_path / ".Rprofile").write_text(f'options(repos = c(CRAN = "{tmp_path.as_uri()}"))\n')

    check = ["R", "CMD", "check", "--no-manual", f"lepton_{__version__}.tar.gz"]
    output = subprocess.run(check, cwd=tmp_path, capture_output=True, text=True, check=False).stdout

    assert "Status: OK" in output, output
