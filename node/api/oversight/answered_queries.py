"""Counts the queries of each study that have read this member's data, as the audit trail does."""

from collections import Counter
from collections.abc import Mapping
from contextlib import closing
from functools import lru_cache
from pathlib import Path

from node.api.oversight.audit_entries import use_of
from node.app.admin.audit_report import Report
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.types import OrgId
from node.edge.storage import SqliteReader


def answered_queries(folder: Folder, org: OrgId) -> Mapping[str, int]:
    """The counts by the study's id. Blocks, and raises `OSError`."""
    # A live page asks every second, so the trail is read again only if it or the journal has grown.
    sizes = tuple((path.name, path.stat().st_size) for path in sorted(folder.audit.glob("*")))
    return _count(folder.root, org, (sizes, journal_of(folder).read().length))


@lru_cache(maxsize=8)
def _count(root: Path, org: OrgId, _revision: object) -> Mapping[str, int]:
    folder = Folder(root)
    with closing(SqliteReader(folder.ledger, frozen=True)) as ledger:
        records = Report(folder, org, ledger).records()
        return Counter(str(record.fields.get("study")) for record in records if use_of(record) == "queries")
