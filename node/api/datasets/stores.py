"""Downloads the data that `data add` reads from an object store or another fsspec URL."""

import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path, PurePosixPath

from node.api.errors import InvalidArgument
from node.api.session import run_in_thread
from node.edge.rpc.actor import caller
from node.edge.vault.locations import check_credentials, redact
from node.edge.vault.remote_sources import RemoteSource


@asynccontextmanager
async def local_copy(location: Path | str, report: Callable[[str], None]) -> AsyncIterator[Path]:
    """A path as it is, or for a URL a private, temporary copy. Raises `InvalidArgument`, `VaultError`."""
    if not isinstance(location, str) or "://" not in location:
        yield Path(location)
        return
    # Otherwise a stolen sign-in could use the server's credentials, and reach any host in its network.
    if caller().via != "command":
        raise InvalidArgument("data can be added from a URL only with a command on the server; upload the file instead")
    check_credentials(location)
    source = RemoteSource(location)
    # The name's suffix selects the reader.
    name = PurePosixPath(redact(location)).name
    if name in ("", ".."):
        raise InvalidArgument(f"{redact(location)} names no file or folder")
    with tempfile.TemporaryDirectory(prefix="lepton-download-") as folder:
        try:
            warnings = await run_in_thread(lambda: source.download(Path(folder, name)))
        except FileNotFoundError as error:
            raise InvalidArgument(f"there is no file at {redact(location)}; check the URL") from error
        except OSError as error:
            raise InvalidArgument(f"cannot download {error}") from error
        finally:
            source.cancel()
        for warning in warnings:
            report(warning)
        yield Path(folder, name)
