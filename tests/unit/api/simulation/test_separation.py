"""Which paths a simulated site may open."""

import os

import pytest

from node.api.simulation.separation import Separation, as_prefix
from node.learning.script.environment import ScriptError


def test_only_foreign_data_is_refused(tmp_path):
    own, other = tmp_path / "site-10", tmp_path / "site-1"
    own.mkdir()
    (own / "shared").symlink_to(other / "rows")
    (tmp_path / "link").symlink_to(other)
    audit = Separation((as_prefix(own),), {as_prefix(other): "the data of site-1"})._audit

    for path in (own / "rows", own / "shared", tmp_path, tmp_path / "site-11", 3, None):
        audit("open", (path,))
    for path in (other, os.fsencode(other / "rows"), own / ".." / "site-1", tmp_path / "link" / "rows"):
        with pytest.raises(ScriptError, match="the data of site-1"):
            audit("open", (path,))
