"""Tests the member's database sources. The results name neither URLs nor passwords."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot, SourceInfo
from node.app.folder.databases import read_database
from node.app.folder.settings import Settings, SettingsError
from node.base.threads import run_in_thread
from node.edge.databases import DatabaseError, check_connection

LOGIN_TIMEOUT_S = 15.0


async def probe_sources(root: Path, settings: Settings) -> tuple[SourceInfo, ...]:
    """Log in to each source."""
    # One at a time: SQLAlchemy cannot be imported by several threads at once.
    return tuple([SourceInfo(name, await _failure(root, settings, name)) for name in settings.sources])


def sources(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether each source accepts a connection."""
    for source in snapshot.sources:
        if source.failure is None:
            yield Finding("sources", Severity.OK, f"connected to source {source.name}")
        else:
            advice = f"fix it, or remove [sources.{source.name}] from node.toml; existing snapshots still work"
            yield Finding("sources", Severity.PROBLEM, source.failure, advice)


async def _failure(root: Path, settings: Settings, name: str) -> str | None:
    try:
        async with asyncio.timeout(LOGIN_TIMEOUT_S):
            await run_in_thread(lambda: check_connection(read_database(root, settings, name)))
    except TimeoutError:
        return f"source {name} did not respond within {LOGIN_TIMEOUT_S:.0f} s"
    except (DatabaseError, SettingsError) as error:
        return str(error)
    return None
