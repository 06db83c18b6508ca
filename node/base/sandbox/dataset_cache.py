"""Keeps Hugging Face's `datasets` from sharing a cache among sites, and from writing next to a member's data.

Its cache is keyed by code and paths, so `Dataset.from_generator` could return another site's cached rows. After
`load_from_disk`, methods such as `map` and `train_test_split` would put their cache files in the read-only data.
"""

import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from node.base.sandbox.seeding import NotifyingLoader

_MODULE: Final = "datasets.fingerprint"
_CACHES: Final = {
    "HF_DATASETS_CACHE": "datasets",
    "HF_DATASETS_DOWNLOADED_DATASETS_PATH": "datasets/downloads",
    "HF_DATASETS_EXTRACTED_DATASETS_PATH": "datasets/downloads/extracted",
}


def cache_variables(folder: Path) -> dict[str, str]:
    """The environment variables that put the cache in a process's own folder. A sandbox has its own home instead."""
    return {name: str(folder / path) for name, path in _CACHES.items()}


def reread_cache_variables() -> None:
    """Apply them and TMPDIR in a fork, whose parent may have read its own."""
    tempfile.tempdir = None
    if (config := sys.modules.get("datasets.config")) is not None:
        setattr(config, "HF_DATASETS_CACHE", Path(os.environ["HF_DATASETS_CACHE"]))  # noqa: B010
        for name in ("DOWNLOADED_DATASETS_PATH", "EXTRACTED_DATASETS_PATH"):
            setattr(config, name, Path(os.environ[f"HF_DATASETS_{name}"]))


@contextmanager
def temporary_dataset_cache(data: str) -> Iterator[None]:
    """Send those files to a temporary folder, and delete them afterwards. It does not import the library."""
    # Only a folder can be a saved data set.
    if not os.path.isdir(data):
        yield
        return
    _disable_caching(sys.modules.get(_MODULE))
    sys.meta_path.insert(0, hook := _ImportHook())
    try:
        yield
    finally:
        sys.meta_path.remove(hook)
        # They have random names, so every round would add new ones.
        if folder_of := getattr(sys.modules.get(_MODULE), "get_temporary_cache_files_directory", None):
            for file in Path(folder_of()).glob("cache-*.arrow"):
                file.unlink(missing_ok=True)


class _ImportHook:
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name == _MODULE else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = NotifyingLoader(name, spec.loader.path, _disable_caching)
        return spec


def _disable_caching(module: Any) -> None:
    # A program may have its own package of this name.
    if hasattr(module, "disable_caching"):
        module.disable_caching()
