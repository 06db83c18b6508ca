"""Brings data that lie elsewhere to where the daemon may read them.

Tables are encrypted into the member's vault, but not registered on the ledger, which would show the data set to all
members: an approval shows only a fingerprint. What the vault doesn't take is copied into the member's folder.
"""

import hashlib
import re
import shutil
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from node.app.folder.approved_data import OPEN_BYTES_MAX
from node.base.atomic_files import draft_of
from node.edge.vault import AlreadyKept, Vault, open_source
from node.edge.vault.sources import KINDS
from node.operator import DaemonRefused

PLACE = "data"


@dataclass(frozen=True, slots=True)
class Readable:
    """Data that the daemon finds: a file of the member's folder, or a data set of its vault."""

    file: str = ""
    data_set: str = ""


@contextmanager
def readable_rows(
    folder: Path, data: str, say: Callable[[str], None], open_vault: Callable[[], Vault]
) -> Iterator[Readable]:
    """What the daemon of `folder` may read of the file or folder `data`, which may also lie elsewhere.

    Names are looked up in the member's folder first, and then from the current one. A folder, as of images, is packed
    into one file. `say` is told what was stored; it is deleted again if the daemon refuses the rows. Raises `OSError`,
    `VaultError`, and what `open_vault` does.
    """
    root, here = folder.resolve(), Path(data)
    named = (root / data).resolve()
    is_outside = not root.is_relative_to(here.resolve()) and not here.resolve().is_relative_to(root)
    if data and here.is_dir() and is_outside:
        with tempfile.TemporaryDirectory() as place:
            packed = Path(place, f"{here.resolve().name}.zip")
            pack(here, packed)
            with readable_rows(folder, str(packed), say, open_vault) as found:
                yield found
        return
    if (named.is_relative_to(root) and named.exists()) or not here.is_file():
        # If there is no such file, the daemon says so.
        yield Readable(data)
        return
    if not is_outside:
        yield Readable(str(here.resolve().relative_to(root)))
        return
    with here.open("rb") as file:
        fingerprint = hashlib.file_digest(file, "sha256").hexdigest()[:12]
    keeping = (
        _sealed(here, fingerprint, say, open_vault) if _fits_vault(here) else _copied(here, fingerprint, say, root)
    )
    with keeping as found:
        yield found


def needs_vault(folder: Path, data: str) -> bool:
    """Whether `readable_rows` may open the vault for `data`, so that its passphrase can be asked for before."""
    here = Path(data)
    return here.is_file() and _fits_vault(here) and not here.resolve().is_relative_to(folder.resolve())


def _fits_vault(file: Path) -> bool:
    return file.suffix.lower() in KINDS and file.stat().st_size <= OPEN_BYTES_MAX and sys.platform == "linux"


@contextmanager
def _sealed(
    here: Path, fingerprint: str, say: Callable[[str], None], open_vault: Callable[[], Vault]
) -> Iterator[Readable]:
    vault = open_vault()
    stem = re.sub("[^a-z0-9]+", "-", here.stem.lower()).strip("-")[:40]
    name = f"{stem or 'rows'}-{fingerprint}"
    try:
        version = vault.add(open_source(here), name, label="", purpose="", now_ms=time.time_ns() // 1_000_000)
    except AlreadyKept as same:
        yield Readable(data_set=vault.records.version(name, same.version).data)
        return
    say(f"{here} is encrypted into your vault as {name}; when the job has ended: lepton data remove {name}")
    try:
        yield Readable(data_set=version.data)
    except DaemonRefused:
        vault.remove(version)
        say(f"{name} is deleted again")
        raise


@contextmanager
def _copied(here: Path, fingerprint: str, say: Callable[[str], None], root: Path) -> Iterator[Readable]:
    name = f"{PLACE}/{here.stem}-{fingerprint}{here.suffix}"
    copy = root / name
    if copy.exists():
        yield Readable(name)
        return
    copy.parent.mkdir(mode=0o700, exist_ok=True)
    with here.open("rb") as source, draft_of(copy) as draft:
        shutil.copyfileobj(source, draft, 1 << 20)
    say(f"{here} is copied to {copy}, as the daemon opens nothing outside its folder; keep it there until the job ends")
    try:
        yield Readable(name)
    except DaemonRefused:
        copy.unlink()
        say(f"{copy} is deleted again")
        raise


def pack(folder: Path, archive: Path) -> None:
    """One file out of a folder, as of images: the same bytes for the same files. Raises `OSError`."""
    with zipfile.ZipFile(archive, "x") as packed:
        for path in sorted(folder.rglob("*")):
            if path.is_file() and not path.name.startswith("."):
                # Images are compressed already. Without its time the same folder gives the same fingerprint.
                packed.writestr(zipfile.ZipInfo(path.relative_to(folder).as_posix()), path.read_bytes())
