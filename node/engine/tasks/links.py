"""Lets a task's files appear in a second folder."""

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from node.edge.storage.files import make_private_folder


def link_files(source: Path, names: Iterable[str], target: Path) -> None:
    """Make these files of one folder appear in another, without copying them if the file system has hard links."""
    for name in names:
        make_private_folder(target)
        (target / name).unlink(missing_ok=True)
        try:
            os.link(source / name, target / name)
        except OSError:
            shutil.copyfile(source / name, target / name)
