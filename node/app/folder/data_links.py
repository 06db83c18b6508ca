"""Data folders of a member. The daemon uses only folders that are in the member's folder or linked from there."""

import hashlib
import os
from pathlib import Path

from node.base.output_links import OUTPUTS_FOLDER

IMPORT_FOLDER = "data"
OUTPUT_AS_DATA = "{} is in a job's output folder, which its program controls; to train on it, copy it to data/"


def link_folder(root: Path, data: Path) -> tuple[str, bool]:
    """Link a folder of data into the member's folder. Returns the link's relative path, and whether it is new."""
    real = data.resolve()
    name = f"{IMPORT_FOLDER}/{real.name[:50]}-{hashlib.sha256(bytes(real)).hexdigest()[:12]}"
    (root / IMPORT_FOLDER).mkdir(mode=0o700, exist_ok=True)
    is_new = not (root / name).is_symlink()
    if is_new:
        (root / name).symlink_to(real)
    return name, is_new


def folder_in(root: Path, data: str) -> Path | None:
    """The real path of `data` if it is a folder inside the member's folder, or a link there to one."""
    path = root / data
    is_inside = ".." not in path.parts[len(root.parts) :] and root in path.parents
    return path.resolve() if is_inside and path.is_dir() else None


def relative_name(root: Path, data: str) -> str:
    """The path `data` in a form that stays valid when the member's folder moves. Unchanged if it is outside."""
    if not os.path.isabs(data) and ".." not in Path(data).parts:
        return data
    inside = os.path.realpath(root)
    # A link keeps its own name, unless it is outside.
    for path in (root / data, Path(os.path.realpath(root / data))):
        for parent in path.parents:
            if os.path.realpath(parent) == inside and ".." not in (name := path.relative_to(parent)).parts:
                return name.as_posix()
    return data


def is_output(root: Path, data: str | Path) -> bool:
    """Whether the path `data`, relative to the member's folder, leads into or through the output folders."""
    path, outputs = root / data, os.path.realpath(root / OUTPUTS_FOLDER)
    return any(Path(os.path.realpath(part)).is_relative_to(outputs) for part in (*reversed(path.parents), path))


def data_folders(root: Path) -> list[str]:
    """The relative paths of the folders, and links to folders, in the member's `data` folder."""
    return sorted(f"{IMPORT_FOLDER}/{path.name}" for path in (root / IMPORT_FOLDER).glob("*") if path.is_dir())


def data_files(root: Path) -> list[str]:
    """The relative paths of the files in the member's `data` folder, except hidden ones and links out of `root`."""
    inside = root.resolve()
    files = (path for path in (root / IMPORT_FOLDER).glob("[!.]*") if path.is_file())
    return sorted(f"{IMPORT_FOLDER}/{path.name}" for path in files if path.resolve().is_relative_to(inside))
