"""Turns the items that an ended task lacks into a new task, with the same program, settings and files."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from node.app.authoring.files.checks.compute import task_problems
from node.app.authoring.files.checks.values import duration_problems
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.app.tasks.new_inputs import NewInputs
from node.app.text.units import duration_ms
from node.base.codec import decode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.engine.tasks import Inputs, TaskStore
from node.engine.tasks.documents import read_inputs, write_inputs
from node.engine.tasks.items import lineage_of, missing_items
from node.ledger.contracts.tasks import Propose
from node.ledger.contracts.tasks.types import TIME_MS_MAX


class RetryError(ExplainedError):
    """A task cannot be retried."""


@dataclass(frozen=True, slots=True)
class Rest:
    """What an ended task has left to do."""

    task: Digest
    terms: Propose
    """The task's own terms, with only the missing items and their data sets."""
    indexes: list[int]
    """The positions of those items in the task."""


def rest_of(root: Path, task: Digest) -> Rest:
    """It relies on the member's own records, not on the ledger. Raises `RetryError`, `ResultsMissing`, `OSError`."""
    store, short = TaskStore(Folder(root).tasks), task.hex()[:12]
    permit = journal_of(Folder(root)).read().last(Name.of(Kind.TASK, task))
    if permit is None:
        raise RetryError(Message.of("task {id} is not one of this member's; only its owner can retry it", id=short))
    if store.is_unfinished(task):
        raise RetryError(
            Message.of("task {id} has not ended; wait for it, or run {lepton task stop} {id} first", id=short)
        )
    if (end := store.end(task)) is not None and end["error"] is None:
        raise RetryError(Message.of("task {id} has succeeded, so there is nothing to retry", id=short))
    if task not in store.retryable():
        raise _inputs_are_gone(task)
    return rest_under(store, task, decode(Propose, permit.terms))


def rest_under(store: TaskStore, task: Digest, terms: Propose) -> Rest:
    """The rest of an ended task with these terms. Raises `ResultsMissing`, `OSError`."""
    indexes, _ = missing_items(store, task)
    if (lineage := lineage_of(store, task)) is not None:
        positions = {item: index for index, item in enumerate(lineage.numbers)}
        indexes = [positions[item] for item in indexes]
    sources = tuple(terms.sources[index] for index in indexes) if terms.sources else ()
    return Rest(task, replace(terms, items=len(indexes), sources=sources), indexes)


def prepare_retry(
    root: Path,
    rest: Rest,
    data_keys: Sequence[bytes],
    stored: NewInputs,
    *,
    run_at_most: str | None,
    item_run_at_most: str | None,
) -> Propose:
    """Store the retry's inputs document, and return its proposal.

    Raises `RetryError`, `AmountError`, `DocumentError`, `OSError`.
    """
    store, terms = TaskStore(Folder(root).tasks), rest.terms
    try:
        inputs = _only(read_inputs(store.inputs.read(terms.inputs.hex(), lambda: data_keys)), rest)
    except FileNotFoundError:
        raise _inputs_are_gone(rest.task) from None
    if not all(store.inputs.copies([digest]) for digest in inputs.files.values()):
        raise _inputs_are_gone(rest.task)
    if item_run_at_most is not None:
        inputs = inputs.model_copy(update={"item_timeout_ms": duration_ms(item_run_at_most)})
    if run_at_most is not None:
        terms = replace(terms, run_at_most_ms=duration_ms(run_at_most))
    problems = [*task_problems(terms), *duration_problems("`item_run_at_most`", inputs.item_timeout_ms, TIME_MS_MAX)]
    if problems:
        raise RetryError(problems[0])
    # Its items are those that have failed, so they say nothing about a program that has worked.
    end = store.end(rest.task)
    if end is not None and end["items"]["done"]:
        inputs = inputs.model_copy(update={"stop_if_broken": False})
    document = Digest(bytes.fromhex(stored.keep_document(write_inputs(inputs), inputs.files.values())))
    # An opt-out that covers one of the files must stop the retry too.
    store.keep_origins(document, store.origins(terms.inputs))
    return replace(terms, inputs=document)


def _only(inputs: Inputs, rest: Rest) -> Inputs:
    """The inputs with only the missing items, and only their own files."""
    parts = [inputs.parts[index] for index in rest.indexes] if inputs.parts else []
    files = {**inputs.files_of(0, 0), **{name: inputs.files[name] for name in parts}}
    items = [inputs.item(index) for index in rest.indexes]
    return inputs.model_copy(update={"items": items, "parts": parts, "files": files, "retry_of": rest.task.hex()})


def _inputs_are_gone(task: Digest) -> RetryError:
    return RetryError(
        Message.of(
            "the inputs of task {id} are gone, so run its task file again. They are kept for 7 days, until a retry "
            "succeeds, its results are deleted, or an erasure deletes them because they have excluded persons",
            id=task.hex()[:12],
        )
    )
