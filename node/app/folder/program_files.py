"""The places in a member's folder that belong to running programs, and those that programs must never see."""

import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from node.app.folder.databases import source_files
from node.app.folder.settings import Folder, Settings
from node.base.documents import read_object
from node.base.limits import SHORT_ID_DIGITS
from node.base.sandbox.bundle import SOURCE_BYTES_MAX
from node.base.sandbox.extra_files import ExtraFiles
from node.base.sandbox.output import Logs
from node.base.sandbox.output_folder import OutputFolder
from node.base.types import Digest
from node.edge.storage import make_private_folder


def shared_store(folder: Folder) -> Path:
    """The sources and extra files that were shared for jobs: a folder per job id, with its files named by SHA-256."""
    return folder.programs / "shared"


def make_shared_folder(folder: Folder, name: str) -> Path:
    """Create a folder in the shared store, unless it exists. Raises `OSError`."""
    path = shared_store(folder) / name
    for level in (folder.programs, path.parent, path):
        make_private_folder(level)
    return path


def job_logs(folder: Folder) -> Logs:
    """What the programs of jobs printed, by job id."""
    return Logs(folder.root / "logs")


def job_outputs(folder: Folder, job: Digest) -> OutputFolder:
    """A job's output folder, which may not exist yet. Its program controls the contents, so don't open them by path."""
    return OutputFolder(folder.outputs.absolute() / job.hex()[:SHORT_ID_DIGITS])


def extra_files_of(folder: Folder, settings: Settings, more: Path | None = None) -> ExtraFiles:
    """Where this member finds extra files. `more` is one more folder to look in."""
    own = [] if settings.learning.files is None else [folder.root / settings.learning.files]
    return ExtraFiles([*own, *([] if more is None else [more])], shared_store(folder))


def private_paths(folder: Folder, settings: Settings) -> list[Path]:
    """What a data folder must not lead to: the member's own state, passphrase and sources. Raises `OSError`."""
    names = [name for name in dir(folder) if name != "root" and not name.startswith("__")]
    paths = [path for name in names if isinstance(path := getattr(folder, name), Path)]
    paths += [folder.root / "keys", folder.root / "logs"]
    # These may be symbolic links to another disk.
    paths += [*folder.root.glob("keys/*"), *folder.vault.glob("*")]
    paths += [path for path in folder.root.iterdir() if not path.is_dir()]
    paths += source_files(folder.root, settings)
    client_secret = None if settings.oidc is None else settings.oidc.client_secret_file
    elsewhere = (
        settings.passphrase_file,
        client_secret,
        settings.network.proxy_credentials_file,
        settings.notifications.urls_file,
        settings.compute.key_file,
        os.environ.get("CREDENTIALS_DIRECTORY"),
    )
    return [*paths, *(folder.root / path for path in elsewhere if path)]


def hidden_paths(folder: Folder, settings: Settings) -> list[Path]:
    """The real paths that a sandbox hides: the private ones, the whole folder and its stores. Raises `OSError`."""
    root = folder.root.resolve()
    paths = {root, *private_paths(folder, settings), *_local_stores(folder)}
    if root.is_relative_to(os.path.realpath(sys.prefix)):
        # The members of a local network are side by side.
        paths.update(file.parent for file in root.parent.glob(f"*/{folder.settings.name}"))
    real = {Path(os.path.realpath(path)) for path in paths}
    return sorted(path for path in real if path.parent != root)


def _local_stores(folder: Folder) -> Iterator[Path]:
    """Unlike the vault, this doesn't verify the records' chunk lists, which takes too long for each range of items."""
    for record in folder.vault.glob("sets/*/*.json"):
        with suppress(FileNotFoundError, ValueError, KeyError):
            place = str(read_object(record.read_bytes())["place"])
            place = place.removeprefix("file://").removeprefix("local://")
            if os.path.isabs(place):
                yield Path(place)


def stored_source(folder: Folder, job: Digest, digest: str) -> str | None:
    """The source of a program, if it was downloaded for this job. Raises `OSError`."""
    path = shared_store(folder) / job.hex() / digest
    with suppress(FileNotFoundError, UnicodeDecodeError), path.open("rb") as file:
        # The store also has extra files, whose digests a job could name as its source.
        content = file.read(SOURCE_BYTES_MAX)
        return content.decode() if hashlib.sha256(content).hexdigest() == digest else None
    return None
