"""The data that an operator can choose from, to approve a job or a study."""

from pathlib import Path

from node.api import Member
from node.app.folder.data_links import data_files, data_folders
from node.base.parquet_folders import is_parquet_folder

DATA_CHOICES_MAX = 500


async def usable_data_sets(member: Member, org: str) -> list[str]:
    """The data sets that this member owns or has fetched."""
    return [entry["data"] for entry in await member.data.list() if entry["owner"] == org or entry["here"]]


def offered_paths(folder: Path, *, with_folders: bool = False) -> list[str]:
    """The entries of `data/` in the member's folder. Only a job's program can read any folder."""
    folders = [name for name in data_folders(folder) if with_folders or is_parquet_folder(folder / name)]
    paths = (*folders, *data_files(folder))
    # A form cannot send other names back unchanged.
    return [path for path in paths if path.isprintable()][:DATA_CHOICES_MAX]
