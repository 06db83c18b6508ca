"""The path of the operator's socket."""

import hashlib
import os
import tempfile
from pathlib import Path

SOCKET_PATH_MAX = 100
"""The address of a Unix socket has at most 108 bytes, on macOS 104, of which gRPC needs some."""
_UNSAFE_CHARACTERS = frozenset(",#?%")
"""gRPC parses the path as part of a URL, and splits it at commas even if they are escaped."""


def socket_path(folder: Path) -> Path:
    """The path of the member's socket: in its folder, or in a private temporary folder if gRPC cannot use that path.

    Raises `PermissionError` if the temporary folder belongs to somebody else.
    """
    inside = folder.resolve() / "operator.sock"
    if len(os.fsencode(inside)) <= SOCKET_PATH_MAX and not _UNSAFE_CHARACTERS & set(str(inside)):
        return inside
    private = Path(tempfile.gettempdir()) / f"lepton-{os.getuid()}"
    private.mkdir(mode=0o700, exist_ok=True)
    status = private.lstat()
    if status.st_uid != os.getuid() or status.st_mode & 0o077:
        raise PermissionError(
            f"{private} must be owned by you and inaccessible to others: remove it, or run chmod 700 {private}"
        )
    return private / f"{hashlib.sha256(os.fsencode(inside)).hexdigest()[:16]}.sock"
