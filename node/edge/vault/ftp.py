"""FTP servers. Uses fsspec's connection directly, because its file operations report most errors as missing files."""

import ftplib
import io
import re
from typing import Any
from urllib.parse import unquote

from node.base.extras import optional_imports
from node.edge.vault.remote import MissingOrDenied, RemoteStore

with optional_imports("fsspec"):
    import fsspec
    from fsspec.utils import infer_storage_options

_UNAVAILABLE = "550"
"""The reply for both a missing and a forbidden file (RFC 959). Only its text can tell them apart."""
_MISSING = re.compile("no such file|not found|cannot find|not exist", re.IGNORECASE)
_DENIED = re.compile("denied|privilege|permission", re.IGNORECASE)


class FtpStore(RemoteStore):
    """The files under `ftp://user:password@host:port/folder`."""

    def _connect(self) -> tuple[Any, str]:
        parts = infer_storage_options(self._url)
        login = {name: unquote(parts[name]) for name in ("username", "password") if name in parts}
        try:
            return fsspec.filesystem("ftp", host=parts["host"], port=parts.get("port", 21), **login), parts["path"]
        except ftplib.error_perm as error:
            raise PermissionError(f"cannot log in: {error}") from None

    def _read(self, filesystem: Any, path: str, bytes_max: int) -> bytes:
        ftp = filesystem.ftp
        try:
            ftp.voidcmd("TYPE I")
            with ftp.transfercmd(f"RETR {path}") as connection, connection.makefile("rb") as stream:
                content: bytes = stream.read(bytes_max)
        except ftplib.error_perm as error:
            raise _refusal(error) from None
        if len(content) < bytes_max:
            ftp.voidresp()
        else:
            # The transfer was cut short, so the server's next reply is unpredictable.
            ftp.close()
        return content

    def _write(self, filesystem: Any, path: str, content: bytes) -> None:
        try:
            filesystem.ftp.storbinary(f"STOR {path}", io.BytesIO(content))
        except ftplib.error_perm:
            filesystem.invalidate_cache()
            filesystem.makedirs(path.rpartition("/")[0], exist_ok=True)
            filesystem.ftp.storbinary(f"STOR {path}", io.BytesIO(content))

    def _delete(self, filesystem: Any, path: str) -> None:
        try:
            filesystem.ftp.delete(path)
        except ftplib.error_perm as error:
            refusal = _refusal(error)
            filesystem.invalidate_cache()
            if not isinstance(refusal, MissingOrDenied) or filesystem.exists(path):
                raise refusal from None

    def _is_open(self, filesystem: Any) -> bool:
        return filesystem.ftp.sock is not None

    def _is_transient(self, error: BaseException) -> bool:
        return isinstance(error, ftplib.error_temp) or super()._is_transient(error)


def _refusal(error: ftplib.error_perm) -> OSError:
    reply = str(error)
    if not reply.startswith(_UNAVAILABLE):
        return PermissionError(reply)
    is_missing, is_denied = bool(_MISSING.search(reply)), bool(_DENIED.search(reply))
    if is_missing == is_denied:
        return MissingOrDenied(reply)
    return FileNotFoundError(reply) if is_missing else PermissionError(reply)
