"""The subprocess of `row_work.py`. It drafts and predicts with the Python client, as the commands do.

The daemon has checked the user's permission. It never imports this module, which reads raw data.
"""

import asyncio
import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from node.api import Member
from node.api.datasets.local_data import find_data, with_encoding
from node.api.job_draft import Draft, default_texts
from node.api.models import Predictions
from node.app.authoring.drafts.columns import Input
from node.app.consent.datasets.outdated import OUTDATED_CODES
from node.app.text.scores import baseline_tables, metric_table, report_verdict
from node.base.column_names import name_words, named_like_person_ids
from node.base.errors import EXPLAINED
from node.base.findings.acceptance import accepting
from node.base.message_layouts import layouts_of
from node.base.messages import has_code, is_detail
from node.base.read_hints import HEADER
from node.base.table_formats import plain_suffix, table_kind
from node.edge.rpc.actor import Actor, acting_as
from node.learning.spec.job import JobSpec
from node.tables import file_source, open_rows, parse_read_as
from node.tables.matching import match_names
from node.tables.reading import open_raw
from node.web.i18n import Translations

SHOWN_ROWS: Final = 5
SHOWN_COLUMNS: Final = 6
SHOWN_IDS: Final = 2


async def columns(member: Member, data: str, read_as: Sequence[str] = ()) -> dict[str, Any]:
    """The names of a table's columns, and a note if it is one of several sheets."""
    # The draft stops for these, in a form that can accept them.
    with accepting(OUTDATED_CODES):
        read_as = await with_encoding(member._session, data, read_as)
        async with find_data(member._session, data, shows_rows=False) as path:
            rows = open_rows(file_source(path), for_analysis=True, read_as=parse_read_as(read_as))
    return {"names": list(rows.names), "remarks": [note for note in rows.notes if has_code(note, "sheet-chosen")]}


async def draft(
    member: Member,
    data: str,
    language: str,
    name: str = "",
    purpose: str = "",
    epsilon: float | None = None,
    **options: Any,
) -> dict[str, Any]:
    """The job file that `lepton job new` would write, and what that command says about its columns."""
    drafted: Draft = await member.jobs.draft(data, **options)
    job = drafted.job
    default_name, default_purpose = map(Translations(language).message, default_texts(drafted))
    text = drafted.text("job.toml", name=name or default_name, purpose=purpose or default_purpose, epsilon=epsilon)
    plan = job.plan(is_private=epsilon is not None)
    return {
        "text": text,
        "names": [name for name in (job.label.name, job.event, *(column.name for column in job.inputs)) if name],
        "label": _column(job.label),
        "inputs": [_column(column) for column in plan.inputs],
        "remarks": [note for note in job.findings(is_private=epsilon is not None) if not is_detail(note)],
        "approval_options": list(job.read_as),
    }


async def draft_study(member: Member, **options: Any) -> dict[str, Any]:
    """The study file that `lepton study new` would write, and that command's notes."""
    drafted = await member.studies.draft(**options)
    return {"text": drafted.text, "remarks": list(drafted.notes)}


async def predict(
    member: Member, model: str, data: str, out: str, keep: Sequence[str] = (), **options: Any
) -> dict[str, Any]:
    """Write the predictions of `lepton model predict` in the format of `data`, and score them if it has the label.

    `out` lacks the file's suffix.
    """
    predictions = await member.models.predict(model, data, **options)
    file = Path(out + _suffix(predictions, data))
    read_as = options.get("read_as", ())
    remarks = predictions.write(data, file, read_as=read_as, keep=keep, keep_format=True)
    shown = {name: cells[:SHOWN_ROWS] for name, cells in list(predictions.columns.items())[:SHOWN_COLUMNS]}
    ids = _first_ids(predictions, file, read_as, keep) if shown else {}
    evaluation = (
        await _evaluation(member, model, data, options) if await _has_label(member, model, data, options) else {}
    )
    return {
        **evaluation,
        "file": file.name,
        "count": len(predictions.answers),
        "meanings": {name: predictions.meanings.get(name, "") for name in shown},
        "ids": list(ids),
        "first_rows": list(zip(*ids.values(), *shown.values(), strict=False)),
        "remarks": list(remarks),
    }


async def score(member: Member, model: str, data_set: str, out: str, **options: Any) -> dict[str, Any]:
    """Write the predictions for a data set in the vault to `out`."""
    await member.models.score(model, data_set, out, **options)
    return {}


FUNCTIONS: Final[dict[str, Any]] = {
    function.__name__: function for function in (columns, draft, draft_study, predict, score)
}


def main() -> None:
    """Read a call from standard input, and write its reply to the file that the argument names."""
    reply = asyncio.run(_reply(json.load(sys.stdin)))
    Path(sys.argv[1]).write_text(json.dumps([reply, layouts_of(reply)], default=str))


async def _reply(call: dict[str, Any]) -> dict[str, Any]:
    notes: list[str] = []
    try:
        with acting_as(Actor(**call["actor"])):
            async with Member(call["folder"], say=notes.append) as member:
                result = await FUNCTIONS[call["function"]](member, **call["arguments"])
    except EXPLAINED as error:
        return {"error": str(error)}
    notes += result.pop("remarks", ())
    return {**result, "notes": notes}


async def _has_label(member: Member, model: str, data: str, options: Mapping[str, Any]) -> bool:
    spec = JobSpec.from_json((await member.jobs.get(model.partition("/")[0]))["recipe"])
    if spec.loads_data:
        return False  # Only the program knows what its files contain.
    table = await columns(member, data, options.get("read_as", ()))
    return bool(match_names([spec.recipe.label_name], table["names"]))


async def _evaluation(member: Member, model: str, data: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """What `lepton model evaluate` says, or why it refuses. Labels that it cannot use don't cost the predictions."""
    reading = {name: value for name, value in options.items() if name != "threshold"}
    try:
        report = await member.models.evaluate(model, data, **reading)
    except EXPLAINED as error:
        return {"why_unscored": str(error)}
    return {
        "verdict": report_verdict(report, "row"),
        "score_tables": [metric_table(report), *baseline_tables(report.naive)],
        "score_notes": list(report.notes),
    }


def _suffix(predictions: Predictions, data: str) -> str:
    """That of the input, if Lepton can write its format. A data set's format is often not that of its owner's file."""
    if not predictions.columns:
        return ".npz"
    if predictions.data_set is not None or predictions.is_opaque:
        return ".csv"
    kind = file_source(Path(data)).kind
    if kind == table_kind(data) == "csv":
        return plain_suffix(data).lower()
    return f".{kind}" if kind in ("xlsx", "parquet", "jsonl") else ".csv"


def _first_ids(predictions: Predictions, file: Path, read_as: Sequence[str], keep: Sequence[str]) -> dict[str, Any]:
    """The first cells of the written file's columns that identify its rows: the kept ones, an id, or the first."""
    separators = [hint for hint in read_as if hint.startswith("separator=")]
    table = open_raw(file_source(file), parse_read_as([*predictions.encodings, *separators, HEADER]))
    names = [name for name in table.names if name not in predictions.columns]
    likely = [*named_like_person_ids(names), *(name for name in names if "id" in name_words(name)), *names]
    chosen = names[:SHOWN_IDS] if keep else likely[:1]
    first = next(table.batches()).cells.slice(0, SHOWN_ROWS)
    return {name: ["" if cell is None else str(cell) for cell in first[name].to_pylist()] for name in chosen}


def _column(column: Input) -> dict[str, Any]:
    return {
        "name": column.name,
        "kind": column.kind,
        "why_not": column.why_not,
        "categories": column.categories,
        "missing": column.missing,
        "remarks": column.comments,
    }
