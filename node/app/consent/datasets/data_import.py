"""Imports data from outside the member's folder, so that the daemon can read it.

Tables and NPZ files are encrypted into the member's vault, but not registered on the ledger, which would show the data
set to all members: an approval shows only a fingerprint. Other files are copied into the member's folder.
Folders stay where they are, and get a symbolic link in the member's folder.
"""

import hashlib
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.data_links import IMPORT_FOLDER, OUTPUT_AS_DATA, folder_in, is_output, link_folder
from node.app.folder.settings import Folder
from node.base.atomic_files import atomic_write
from node.base.findings.acceptance import FindingError
from node.base.limits import OPEN_BYTES_MAX
from node.base.messages import Message, edited
from node.base.table_formats import plain_suffix, table_stem
from node.edge.rpc import DaemonRefused
from node.edge.rpc.actor import caller
from node.edge.vault import DuplicateVersion, SourceRefused, Vault, open_source
from node.edge.vault.sources import kind_by_name, unparsed_source


@dataclass(frozen=True, slots=True)
class Readable:
    """Data that the daemon can read: a file or folder in the member's folder, or a data set in its vault."""

    file: str = ""
    data_set: str = ""


@contextmanager
def readable_rows(
    folder: Path, data: str, say: Callable[[str], None], open_vault: Callable[[], Vault], work: str = "job"
) -> Iterator[Readable]:
    """Make the file or directory `data` readable by the daemon of `folder`, importing it if necessary.

    Relative paths are resolved against the member's folder first, then the working directory. `say` receives a message
    about each import; the import is undone if the daemon rejects the data.

    Raises `OSError`, `VaultError`, and the errors of `open_vault`.
    """
    root, local = folder.resolve(), Path(data)
    if is_output(root, data) or is_output(root, local.absolute()):
        raise SourceRefused(OUTPUT_AS_DATA.format(data))
    in_folder = (root / data).resolve()
    is_outside = not root.is_relative_to(local.resolve()) and not local.resolve().is_relative_to(root)
    if folder_in(root, data) is not None:
        yield Readable((root / data).relative_to(root).as_posix())
        return
    if data and local.is_dir() and is_outside:
        with _link_to_folder(local, say, root, work) as readable:
            yield readable
        return
    if data and local.is_dir() and root in local.resolve().parents:
        yield Readable(str(local.resolve().relative_to(root)))
        return
    if (in_folder.is_relative_to(root) and in_folder.exists()) or not local.is_file():
        # The daemon reports a missing file.
        yield Readable(data)
        return
    if not is_outside:
        yield Readable(str(local.resolve().relative_to(root)))
        return
    with local.open("rb") as file:
        fingerprint = hashlib.file_digest(file, "sha256").hexdigest()[:12]
    importer = (
        _add_to_vault(local, fingerprint, say, open_vault, root)
        if _fits_vault(local)
        else _copy_to_folder(local, fingerprint, say, root)
    )
    with importer as readable:
        yield readable


def needs_vault(folder: Path, data: str) -> bool:
    """Whether `readable_rows` may open the vault for `data`, so the caller can ask for the passphrase first."""
    local = Path(data)
    return local.is_file() and _fits_vault(local) and not local.resolve().is_relative_to(folder.resolve())


def without_fingerprint(name: str) -> str:
    """The name of an imported file or data set without the part that changes with its content."""
    return re.sub(r"-[0-9a-f]{12}(?=(\.[^/]*)?$)", "", name)


def _fits_vault(file: Path) -> bool:
    has_valid_name = kind_by_name(file.name) is not None and not file.name.startswith(".")
    return has_valid_name and 0 < file.stat().st_size <= OPEN_BYTES_MAX and sys.platform == "linux"


@contextmanager
def _add_to_vault(
    local: Path, fingerprint: str, say: Callable[[str], None], open_vault: Callable[[], Vault], root: Path
) -> Iterator[Readable]:
    vault, record = open_vault(), partial(AuditTrail(Folder(root)).record, actor=caller())
    try:
        source = open_source(local)
    except SourceRefused:
        # Only the job decides whether the file is valid: its program may read any format.
        source = unparsed_source(local)
    stem = re.sub("[^a-z0-9]+", "-", table_stem(local.name).lower()).strip("-")[:40]
    # rows.txt must not count as a duplicate of rows.csv, because a program may depend on the suffix.
    name = f"{stem or 'rows'}-{hashlib.sha256(os.fsencode(fingerprint + local.name)).hexdigest()[:12]}"
    try:
        version = vault.add(source, name, label="", purpose="", now_ms=time.time_ns() // 1_000_000)
    except DuplicateVersion as duplicate:
        yield Readable(data_set=vault.records.version(name, duplicate.version).data)
        return
    record("data-added", data=version.data, version=version.number, fingerprint=version.root, file=local.name)
    # The name outlives an opt-out, whose versions are then in the vault too.
    others = [str(number) for number in vault.records.numbers(name) if number != version.number]
    added = f"version {version.number} of {name}" if others else name
    arguments = f"{name} --version {version.number}" if others else name
    note = Message.of(
        "Encrypted {local} into your vault as {added}. When it is no longer needed: {lepton data remove} {arguments}",
        local=local,
        added=added,
        arguments=arguments,
    )

    def remove() -> None:
        vault.remove(version)
        record("data-removed", data=version.data, version=version.number, fingerprint=version.root)

    try:
        with _undone_if_stopped(remove, partial(say, note)):
            yield Readable(data_set=version.data)
    except DaemonRefused as error:
        decrypted = name + plain_suffix(local.name).lower()
        error.args = (edited(str(error), lambda text: text.replace(decrypted, local.name)),)
        raise


@contextmanager
def _undone_if_stopped(undo: Callable[[], None], announce: Callable[[], None]) -> Iterator[None]:
    """Undo an import if the approval is refused. After any other error, it may have taken effect, so the copy stays."""
    try:
        yield
    except DaemonRefused, FindingError:
        undo()
        raise
    except BaseException:
        announce()
        raise
    announce()


@contextmanager
def _copy_to_folder(local: Path, fingerprint: str, say: Callable[[str], None], root: Path) -> Iterator[Readable]:
    # A program may depend on all the suffixes, as in scan.nii.gz.
    suffixes = "".join(local.suffixes)
    name = f"{IMPORT_FOLDER}/{local.name.removesuffix(suffixes)}-{fingerprint}{suffixes}"
    copy = root / name
    if copy.exists():
        yield Readable(name)
        return
    copy.parent.mkdir(mode=0o700, exist_ok=True)
    with local.open("rb") as source, atomic_write(copy) as draft:
        shutil.copyfileobj(source, draft, 1 << 20)
    note = Message.of(
        "Copied {file} to {copy}, unencrypted, because the daemon only reads its own folder, and the "
        "vault cannot hold this file. Keep the copy while it is in use.",
        file=local,
        copy=copy,
    )
    with _undone_if_stopped(copy.unlink, partial(say, note)):
        yield Readable(name)


@contextmanager
def _link_to_folder(local: Path, say: Callable[[str], None], root: Path, work: str) -> Iterator[Readable]:
    name, is_new = link_folder(root, local)
    note = f"The {work} reads {local} in place, through the link {root / name}. Don't change it until the {work} ends."

    def unlink() -> None:
        if is_new:
            (root / name).unlink()

    with _undone_if_stopped(unlink, partial(say, note)):
        yield Readable(name)
