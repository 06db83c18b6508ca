"""Drafts a job from a table or a schema. Importing this module loads pyarrow."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from node.api.datasets.column_names import check_draft_header
from node.api.datasets.local_data import file_or_data_set, with_encoding
from node.api.errors import InvalidArgument
from node.api.session import Progress, Session, run_in_thread
from node.api.tables import find_schema
from node.app.authoring.drafts.job import JobDraft, draft_from_rows, draft_from_schema
from node.app.authoring.drafts.series import SeriesOptions
from node.learning.spec.families import DRAFTABLE, LINEAR, TABULAR
from node.tables import file_source
from node.tables.cache import caching_reads


async def draft_job(
    session: Session,
    table: Path | str | None,
    schema: str,
    label: str,
    event: str | None,
    model: str | None,
    series: SeriesOptions,
    hints: Sequence[str],
    progress: Progress,
) -> tuple[str, JobDraft]:
    """The name of the source, and the draft. See `Jobs.draft`."""
    if model not in (None, *DRAFTABLE):
        names = ", ".join(f'"{name}"' for name in DRAFTABLE)
        raise InvalidArgument(f"model must be {names} or None, not {model!r}")
    family = TABULAR if model is None else DRAFTABLE[model]
    if table is None:
        source, columns = await find_schema(session, schema)
        drafted = draft_from_schema(source, columns, label, event, family=family, series=series)
    else:
        hints = await with_encoding(session, table, hints)
        async with file_or_data_set(session, table, shows_rows=False) as path:
            with caching_reads():
                await run_in_thread(lambda: check_draft_header(session, table, path, hints))
                size = await run_in_thread(lambda: file_source(path).size_bytes)
                drafted = await run_in_thread(
                    lambda: draft_from_rows(
                        path,
                        label,
                        event=event,
                        family=family,
                        series=series,
                        read_as=hints,
                        progress=lambda done: progress(done, size),
                    )
                )
        progress(size, size)
        source = path.name
    return source, replace(drafted, is_linear=model == LINEAR)
