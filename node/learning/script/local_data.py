"""The digest of the data on which a member has trained its `local_tables`. This module must not import torch."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from node.base.sandbox.data_digests import data_digest
from node.base.sandbox.data_folder import DataFolderError
from node.learning.training.tensor_file import metadata_of

DATA_KEY: Final = "data"
"""In the metadata of the local tensors."""


def digest_of_data(path: str) -> str:
    """Empty if the script gets no readable file or folder."""
    with suppress(OSError, DataFolderError):
        if path:
            return data_digest(Path(path))
    return ""


def trained_on(local: bytes) -> str:
    """The digest of the data of these local tensors. Empty if they don't record it."""
    return metadata_of(local).get(DATA_KEY, "")
