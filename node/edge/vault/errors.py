"""Errors of the vault.

VaultError
├── SourceRefused    the file or folder cannot be added
├── NotKept          the vault has no such data set or version
├── VersionRetired   the version has persons who were excluded
├── DataSetPaused    the vault may have lost an exclusion from the data set
├── Busy             another command is writing to the vault
├── AlreadyKept      the vault has the same data already
└── VersionDamaged   a part of a version is missing or changed, or cannot be decrypted
"""

from node.base.errors import ExplainedError
from node.base.messages import Message


class VaultError(ExplainedError):
    """A vault operation failed."""


class SourceRefused(VaultError):
    """The file or folder cannot be added."""


class VersionNotFound(VaultError):
    """The vault has no such data set or version."""


class VersionRetired(VaultError):
    """The version may no longer be used, because it has persons who were excluded."""

    def __init__(self, name: str, version: int, successor: str) -> None:
        super().__init__(
            Message.of(
                "version {version} of {name} is no longer used, because persons were excluded from it: use the version "
                "that replaces it. If {lepton status} lists it as paused, follow that advice. If its replacement has "
                "not been registered yet, repeat your last {lepton data exclude} command on {successor}, or on the "
                "data set that it was derived from",
                version=version,
                name=name,
                successor=successor,
            )
        )


class DataSetPaused(VaultError):
    """The data set may not be used for now, because the vault may have lost an exclusion of persons."""


class Busy(VaultError):
    """Another command is writing to the vault. Retry when it has finished."""


class DuplicateVersion(VaultError):
    """The vault has a version with exactly the same data."""

    def __init__(self, name: str, version: int, *, is_latest: bool = True) -> None:
        text = Message.of(
            "this is the same data as version {version} of {name}: nothing was added", version=version, name=name
        )
        if not is_latest:
            text = Message(text, Message.of(". To make it the latest version again, pass {--revert}"))
        super().__init__(text)
        self.name = name
        self.version = version


class VersionDamaged(VaultError):
    """Part of a version is missing, modified or cannot be decrypted."""
