"""Checks the tables that Lepton itself will read in a task, before they are sent. An item cannot ask for a decision."""

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from node.app.tasks.builtin.inputs import file_in, job_in
from node.app.tasks.model_programs import WRAPPED, model_source
from node.base.buffers.mapped import read_or_map
from node.base.errors import ExplainedError
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.table_formats import TABLE_KINDS, is_compressed
from node.learning.data.codes import code_warnings
from node.learning.data.examples import read_rows
from node.learning.data.range_errors import range_findings
from node.learning.data.ranges import outside_recipe
from node.learning.spec.job import JobSpec
from node.tables import file_source, open_rows


def require_sound_tables(program: str, files: Sequence[Path]) -> None:
    """Raise `FindingError` if a table among the files would stop a command that reads it."""
    notes: list[str] = []
    for table in filter(_is_table, files):
        # Whatever reads an invalid file next reports the error, and the task's other items can still run.
        with suppress(ExplainedError, OSError):
            notes += [_about(table, note) for note in _notes(table, program, files)]
    require_accepted(notes)


def _is_table(file: Path) -> bool:
    return file.suffix.lower() in TABLE_KINDS or is_compressed(file.name)


def _notes(table: Path, program: str, files: Sequence[Path]) -> Sequence[str]:
    # A model that is a program may run only in the sandbox.
    if program not in WRAPPED or model_source(program, files) is not None:
        return open_rows(file_source(table)).notes
    config = {"files": {file.name: str(file) for file in files}}
    if program == "predict":
        # Imported lazily: loads the backends.
        from node.learning.evaluation.predict import notes_on_rows

        return notes_on_rows(read_or_map(file_in(config, ".safetensors")), table)
    described, _ = job_in(config)
    recipe = JobSpec.parse(json.dumps(described).encode()).recipe
    rows = read_rows(recipe, table, labelled=True)
    return [*rows.reading, *code_warnings(recipe, rows), *range_findings(outside_recipe(recipe, rows))]


def _about(table: Path, note: str) -> str:
    if any(remedy.argument != "accept" for remedy in Message(note).remedies):
        return Message.of(
            "{file}: {note}. A task has no such option, so write a corrected file with {lepton data convert}. It takes "
            "--read-as, also as --read-as missing=COLUMN=CODE",
            file=table.name,
            note=note,
        )
    return Message.of("{file}: {note}", file=table.name, note=note)
