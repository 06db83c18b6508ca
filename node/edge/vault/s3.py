"""Amazon S3 and compatible object stores: client configuration, the stored endpoint, and the meaning of errors."""

import json
import re
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode

from node.base.extras import optional_imports
from node.edge.vault.errors import VaultError
from node.edge.vault.locations import redact
from node.edge.vault.remote import TRANSIENT_STATUSES, MissingOrDenied, RemoteStore, causes

with optional_imports("fsspec"):
    import fsspec

AWS = "aws"
"""The stored endpoint for Amazon S3 itself, where the client has to choose the host by the bucket's region."""
TIMEOUTS = {"connect_timeout": 10, "read_timeout": 30}
"""Defaults for botocore, in seconds."""
CHECKSUMS_WHEN_REQUIRED = {
    "request_checksum_calculation": "when_required",
    "response_checksum_validation": "when_required",
}
"""Defaults for compatible stores, many of which reject the checksum trailer that botocore sends over HTTPS.

Chunks are verified by their digests anyway. Amazon S3 keeps the checksums, because Object Lock requires them.
"""
_AWS_HOST = re.compile(r"https?://[^/]+\.amazonaws\.com(\.cn)?/?")
_AWS_ENDPOINT = re.compile(r"https://s3(\.[a-z]+(-[a-z]+)+-\d+)?\.amazonaws\.com")
_ENDPOINT = re.compile(rf"{AWS}|https?://[^@?]+")
_TRANSIENT_CODES = frozenset({"RequestTimeout", "SlowDown", "XAmzContentSHA256Mismatch"})
_DENIED_READ = re.compile(r"s3:GetObject|kms:|\bKMS\b")
"""AWS usually names the missing permission. For an object that doesn't exist, that is s3:ListBucket."""


class S3Store(RemoteStore):
    """The objects under `s3://bucket/prefix?endpoint=URL&region=NAME`. The query is optional."""

    # For chunks, `RemoteStore` retries instead of the libraries, whose retries cannot be cancelled or limited in time.
    _botocore_attempts = 1
    _s3fs_attempts = 1

    def __init__(self, url: str, retry_s: float) -> None:
        super().__init__(url, retry_s)
        self._base, _, query = url.partition("?")
        self._pinned = dict(parse_qsl(query, keep_blank_values=True))
        if self._pinned.keys() - {"endpoint", "region"} or not _ENDPOINT.fullmatch(self._pinned.get("endpoint", AWS)):
            raise VaultError(
                f"the query of {redact(url)} is not valid: use ?endpoint=https://HOST:PORT&region=NAME, "
                "without credentials"
            )

    def pinned_url(self) -> str:
        # Creating the client resolves the endpoint from all sources of configuration, and sends nothing to it.
        client = self._call(lambda filesystem, _: filesystem.s3.meta, "")
        query = {"endpoint": client.endpoint_url, "region": client.region_name}
        if _AWS_ENDPOINT.fullmatch(client.endpoint_url):
            query = {"endpoint": AWS}
        elif not _ENDPOINT.fullmatch(client.endpoint_url):
            raise VaultError("the S3 endpoint cannot contain credentials: put them in ~/.aws/credentials")
        return f"{self._base}?{urlencode(query, safe=':/')}"

    def _connect(self) -> tuple[Any, str]:
        config = {**TIMEOUTS, "retries": {"mode": "standard", "total_max_attempts": self._botocore_attempts}}
        filesystem, root = fsspec.core.url_to_fs(self._base, **self._options(config))
        client = filesystem.s3.meta
        # Before 1.36, botocore has neither the trailer nor these options.
        if not _AWS_HOST.fullmatch(client.endpoint_url) and hasattr(client.config, "request_checksum_calculation"):
            filesystem, root = fsspec.core.url_to_fs(self._base, **self._options(config | CHECKSUMS_WHEN_REQUIRED))
        filesystem.retries = self._s3fs_attempts
        return filesystem, root

    def _options(self, defaults: dict[str, Any]) -> dict[str, Any]:
        """The user's fsspec options take precedence over the defaults, and the stored endpoint over both."""
        config, client = {**defaults, **_configured("config_kwargs")}, _configured("client_kwargs")
        options: dict[str, Any] = {"config_kwargs": config, "client_kwargs": client}
        if endpoint := self._pinned.get("endpoint"):
            client.pop("endpoint_url", None)
            config["ignore_configured_endpoint_urls"] = True
            options["endpoint_url"] = None if endpoint == AWS else endpoint
        if region := self._pinned.get("region"):
            client["region_name"] = region
        return options

    def _read(self, filesystem: Any, path: str, bytes_max: int) -> bytes:
        try:
            return super()._read(filesystem, path, bytes_max)
        except OSError as error:
            if _code(error) == "InvalidRange":
                return b""  # The object was truncated to nothing.
            # Expired or wrong credentials have other codes.
            if _code(error) not in ("AccessDenied", "403") or _DENIED_READ.search(str(error)):
                raise
            bucket, key, _ = filesystem.split_path(path)
            try:
                listing = filesystem.call_s3("list_objects_v2", Bucket=bucket, Prefix=key, MaxKeys=1)
            except PermissionError:
                raise MissingOrDenied(str(error)) from None
            if listing.get("Contents"):
                raise
            # A policy that allows listing only under a prefix also results in 403 for missing objects.
            raise FileNotFoundError(path) from None

    def _is_transient(self, error: BaseException) -> bool:
        # Imported here, because s3fs is an optional dependency.
        from botocore import exceptions
        from s3fs.core import S3_RETRYABLE_ERRORS  # type: ignore[import-untyped]

        if isinstance(error, exceptions.ClientError):
            status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode")
            return status in TRANSIENT_STATUSES or _code(error) in _TRANSIENT_CODES
        if isinstance(error, exceptions.SSLError):
            return False
        return isinstance(error, (exceptions.ConnectionError, *S3_RETRYABLE_ERRORS)) or super()._is_transient(error)


class S3Source(S3Store):
    """Objects to download. Only the libraries retry: botocore repeats a request, and s3fs resumes a broken transfer."""

    _botocore_attempts = 5
    _s3fs_attempts = 3

    def __init__(self, url: str) -> None:
        super().__init__(url, retry_s=0)

    def _copy(self, filesystem: Any, path: str, target: Path) -> None:
        # s3fs doesn't resume the ranges of a concurrent download.
        filesystem.get_file(path.rstrip("/"), str(target), max_concurrency=1)

    def _is_folder(self, filesystem: Any, path: str) -> bool:
        # `info` would first ask for an object, which a policy that allows listing only under a prefix denies.
        bucket, key, _ = filesystem.split_path(path)
        listing = filesystem.call_s3("list_objects_v2", Bucket=bucket, Prefix=f"{key}/", MaxKeys=1)
        return bool(listing.get("Contents"))


def _code(error: BaseException) -> str | None:
    """The S3 error code. s3fs converts botocore's errors, and keeps the original as the cause."""
    responses = (getattr(cause, "response", None) for cause in causes(error))
    return next((response.get("Error", {}).get("Code") for response in responses if isinstance(response, dict)), None)


def _configured(name: str) -> dict[str, Any]:
    """A group of options from fsspec's configuration. INI files and environment variables provide it as text."""
    conf = fsspec.config.conf
    options = {**conf.get("s3", {}), **conf.get("s3a", {})}.get(name) or {}
    try:
        return dict(json.loads(options) if isinstance(options, str) else options)
    except ValueError, TypeError:
        raise OSError(f"{name} in fsspec's configuration for s3 must be a JSON object") from None
