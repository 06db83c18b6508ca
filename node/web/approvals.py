"""The data that a user can choose from, to approve a job or a study, to draft a job, or to predict."""

from collections.abc import Collection, Sequence
from pathlib import Path

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.app.folder.data_links import data_files, data_folders
from node.base.parquet_folders import is_parquet_folder
from node.base.threads import run_in_thread

DATA_CHOICES_MAX = 500


async def usable_data_sets(member: Member, org: str) -> list[str]:
    """The data sets that this member owns or has fetched."""
    return [entry["data"] for entry in await member.data.list() if entry["owner"] == org or entry["here"]]


async def fitting_data_set(member: Member, usable: Sequence[str], columns: Collection[str]) -> str:
    """The only usable data set that has these columns, or whose columns are unpublished. Otherwise it is empty."""
    fitting = []
    for entry in await member.data.list():
        names = {column["name"] for column in (entry["description"] or {}).get("columns", ())}
        if entry["data"] in usable and (not names or names.issuperset(columns)):
            fitting.append(entry["data"])
    return fitting[0] if len(fitting) == 1 else ""


def offered_paths(folder: Path, *, with_folders: bool = False) -> list[str]:
    """The entries of `data/` in the member's folder. Only a job's program can read any folder."""
    folders = [name for name in data_folders(folder) if with_folders or is_parquet_folder(folder / name)]
    paths = (*folders, *data_files(folder))
    # A form cannot send other names back unchanged.
    return [path for path in paths if path.isprintable()][:DATA_CHOICES_MAX]


async def stored_choices(member: Member, request: Request) -> list[str]:
    """The data sets and files from which the user may draft or predict. Both show rows, so only admins have any."""
    if not request.state.user.may("models.score"):
        return []
    data_sets = await usable_data_sets(member, (await member.status())["org"])
    return [*data_sets, *await run_in_thread(lambda: offered_paths(request.app.state.folder))]


async def chosen_rows(member: Member, request: Request, upload: Path | None, stored: str) -> str:
    """The client's argument for an upload, or for one of the `stored_choices`. Raises `InvalidArgument`."""
    if upload is not None and not stored:
        return str(upload)
    if upload is not None or stored not in await stored_choices(member, request):
        raise InvalidArgument("Either upload a file, or choose from the stored data.")
    file = request.app.state.folder.absolute() / stored
    return str(file) if await run_in_thread(file.exists) else stored
