"""Verifies the journal of permits by its chain of checksums."""

from collections.abc import Iterator
from functools import partial

from node.app.admin.integrity.stores import Damage, Part, Stores
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder


def journal_parts(stores: Stores) -> Iterator[Part]:
    """The journal is a single part."""
    yield partial(_verify_journal, stores.folder)


def _verify_journal(folder: Folder) -> Iterator[Damage]:
    try:
        journal_of(folder).verify()
    except OSError as error:
        advice = (
            "stop the daemon, and follow docs/permits.md#if-the-journal-is-damaged-or-lost. Repair one member at a time"
        )
        yield Damage(folder.permits, str(error), advice)
