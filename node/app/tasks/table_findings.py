"""Checks the tables that Lepton itself will read in a task, before they are sent. An item cannot ask for a decision."""

from collections.abc import Sequence
from pathlib import Path

from node.app.tasks.model_programs import model_source
from node.base.buffers.mapped import read_or_map
from node.base.errors import ExplainedError
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.table_formats import TABLE_KINDS, is_compressed
from node.tables import file_source, open_rows


def require_sound_tables(program: str, files: Sequence[Path]) -> None:
    """Raise `FindingError` if a table among the files would stop a command that reads it."""
    model = _built_in_model(program, files)
    notes: list[str] = []
    for table in filter(_is_table, files):
        notes += [_about(table, note) for note in _notes(table, model)]
    require_accepted(notes)


def _about(table: Path, note: str) -> str:
    if any(remedy.argument != "accept" for remedy in Message(note).remedies):
        return Message.of(
            "{file}: {note}. A task has no such option, so write a corrected file with {lepton data convert}",
            file=table.name,
            note=note,
        )
    return Message.of("{file}: {note}", file=table.name, note=note)


def _built_in_model(program: str, files: Sequence[Path]) -> Path | None:
    """The model of a prediction, unless it is a program, which may run only in the sandbox."""
    models = [file for file in files if file.suffix.lower() == ".safetensors"]
    if program != "predict" or len(models) != 1 or model_source(program, files) is not None:
        return None
    return models[0]


def _is_table(file: Path) -> bool:
    return file.suffix.lower() in TABLE_KINDS or is_compressed(file.name)


def _notes(table: Path, model: Path | None) -> Sequence[str]:
    try:
        if model is None:
            return open_rows(file_source(table)).notes
        # Imported lazily: loads torch.
        from node.learning.evaluation.predict import notes_on_rows

        return notes_on_rows(read_or_map(model), table)
    except (ExplainedError, OSError):
        # Whatever reads this file next reports the error, and the task's other items can still run.
        return ()
