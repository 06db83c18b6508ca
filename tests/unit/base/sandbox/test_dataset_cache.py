"""The cache of Hugging Face's `datasets` is redirected, even if a program imports the library late."""

import importlib
import sys

from node.base.sandbox.dataset_cache import temporary_dataset_cache

FINGERPRINT = """
import os
is_caching = True
def disable_caching():
    globals()["is_caching"] = False
def get_temporary_cache_files_directory():
    return os.path.dirname(__file__)
"""


def test_caching_is_disabled_on_import_and_its_files_are_deleted(tmp_path, monkeypatch):
    (package := tmp_path / "datasets").mkdir()
    (package / "__init__.py").touch()
    (package / "fingerprint.py").write_text(FINGERPRINT)
    monkeypatch.syspath_prepend(tmp_path)
    for name in ("datasets", "datasets.fingerprint"):
        # Setting it first makes the fixture remove the stand-in afterwards.
        monkeypatch.setitem(sys.modules, name, None)
        monkeypatch.delitem(sys.modules, name)

    with temporary_dataset_cache(str(tmp_path)):
        assert not importlib.import_module("datasets.fingerprint").is_caching
        (package / "cache-1.arrow").touch()

    assert not list(package.glob("*.arrow"))
