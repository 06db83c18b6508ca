"""Snapshots of database queries, which `Data` adds to the vault."""

import asyncio
import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING

from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread
from node.app.folder.databases import read_database
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.limits import OPEN_BYTES_MAX
from node.base.messages import Message
from node.base.shielding import shielded
from node.edge.databases import Cancellation
from node.edge.storage import make_private_folder
from node.edge.vault import Column, Stream, Vault, Version

if TYPE_CHECKING:
    # Imported lazily: loads pyarrow, which the daemon and most commands don't need.
    from node.edge.databases.snapshot import Snapshot

STOP_TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True, repr=False)
class Origin:
    """How a version was made. The vault stores it encrypted, and it never leaves the member."""

    source: str
    query: str
    schema: str | None
    digest: str
    """The hash of the snapshot."""

    def to_bytes(self) -> bytes:
        return json.dumps(asdict(self)).encode()


def read_origin(vault: Vault, version: Version) -> Origin:
    """The query of a version. Raises `InvalidArgument` if it has none, and `VersionDamaged`."""
    if version.name in vault.derived:
        raise InvalidArgument(
            Message.of(
                "{name} is derived from other data sets, so refresh those. Then update a join with: "
                "{lepton data rebuild}",
                name=version.name,
            )
        )
    if not (stored := vault.origin(version)):
        raise InvalidArgument(
            f"version {version.number} of {version.name} has no stored query, because it was added from a file or "
            "restored from a replica; to give it one, run " + Message.of("{lepton data add} with --source and --query")
        )
    return Origin(**json.loads(stored))


async def run_query(session: Session, source: str, query: str, progress: Progress) -> "Snapshot":
    """Take a snapshot. If the call is cancelled, so is the query in the database."""
    from node.edge.databases.snapshot import take_snapshot

    database, folder = read_database(session.folder, session.settings, source), Folder(session.folder).vault
    make_private_folder(folder)
    cancellation = Cancellation()
    running = asyncio.create_task(
        run_in_thread(lambda: take_snapshot(database, query, folder, lambda rows: progress(rows, 0), cancellation))
    )
    try:
        snapshot = await shielded(running)
    except asyncio.CancelledError:
        await run_in_thread(cancellation.cancel)
        # Python may abort if it exits while a thread is in pyarrow.
        with suppress(ExplainedError, OSError):
            (await asyncio.wait_for(running, STOP_TIMEOUT_S)).file.close()
        raise
    progress(snapshot.rows, snapshot.rows)
    return snapshot


def as_stream(snapshot: "Snapshot", name: str) -> Stream:
    """The snapshot for the vault. Recipients see its file name, so that is only the data set's name."""
    columns = tuple(Column(*column) for column in snapshot.columns)
    return Stream(f"{name}.parquet", "parquet", columns, snapshot.file.size_bytes, snapshot.file.read_at)


def size_warning(size_bytes: int) -> Iterator[str]:
    """A note if the daemon could not decrypt a snapshot of this size for training."""
    if size_bytes > OPEN_BYTES_MAX:
        yield (
            f"the snapshot has {size_bytes:,} bytes, but jobs and studies can use at most {OPEN_BYTES_MAX:,}: "
            "it can only be shared or extracted, unless you select fewer rows or columns"
        )


def column_changes(old: Sequence[Column], new: Sequence[Column]) -> tuple[str, ...]:
    """Describe the columns that were removed or added, or have another type."""
    before, after = ({column.name: column.type for column in columns} for columns in (old, new))
    return (
        *(f"column {name} was removed" for name in before if name not in after),
        *(f"column {name} ({type_}) was added" for name, type_ in after.items() if name not in before),
        *(
            f"column {name} changed from {before[name]} to {type_}"
            for name, type_ in after.items()
            if before.get(name, type_) != type_
        ),
    )
