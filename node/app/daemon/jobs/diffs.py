"""Compares the terms and the code of two jobs. Another member has written both, so all output is escaped and bounded.

Terms are compared as documents, so a new field of the recipe, `JobTerms` or `JobOptions` shows without a change here.
"""

import difflib
import json
import operator
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any, Final

from node.app.consent.entries.approvals import invited
from node.app.jobs.options import terms_as_json
from node.base.messages import Message
from node.base.sandbox.bundle import SINGLE_FILE, BundleError, files_in
from node.edge.rpc.change_shapes import ChangedTerm
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobView

CHARACTERS_MAX: Final = 400
"""Of a name, a value or a line of code."""
COMPARED_LINES_MAX: Final = 10_000
"""Of both versions of all changed files. The time that `difflib` takes grows faster than their length."""
DIFF_LINES_MAX: Final = 1_000
DEPTH_MAX: Final = 6
_CONTEXT_CHARACTERS: Final = 40
_HEADER_LINES: Final = 2
_RENAMED: Final = ("progress_deadline_ms", "weight_cap_permille")
"""`terms_as_json` has these in the units of a job file."""
_IMPLIED: Final = (
    *(("recipe", "start", name) for name in ("sha256", "values", "rounds", "schedule_rounds", "steps")),
    ("server_optimizer", "start"),
    ("recipe", "model", "source"),
    ("recipe", "model", "sha256"),
)
"""These follow from the earlier jobs and the other terms, or belong to the code."""
_IN_WORDS: Final[dict[tuple[str, ...], str]] = {
    ("recipe", "start", "version"): Message.of("version of the training rules"),
    ("recipe", "start", "frozen"): Message.of("digest of the frozen weights"),
}
"""Terms that Lepton sets, so that no job file has their names."""
_TAKES_PART: Final = Message.of("takes part")

type _Path = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CodeDiff:
    """A unified diff of two programs."""

    text: str
    is_complete: bool


def changed_terms(approved: JobView, job: JobView) -> list[ChangedTerm]:
    """All that differs, apart from the code. The members and the aggregation come before the recipe."""
    before, after = dict(_leaves(_document(approved))), dict(_leaves(_document(job)))
    paths = [path for path in before | after if path not in _IMPLIED and before.get(path) != after.get(path)]
    paths.sort(key=lambda path: (path[:2] == ("recipe", "columns"), path[0] == "recipe"))
    return [*_schedule(job), *(_change(path, before.get(path), after.get(path)) for path in paths)]


@lru_cache(maxsize=4)
def code_diff(approved: str, source: str) -> CodeDiff:
    """Compare two programs file by file. An empty source stands for no program."""
    old_files, new_files = _files(approved), _files(source)
    lines: list[str] = []
    budget = COMPARED_LINES_MAX
    is_complete = True
    for name in new_files | old_files:
        if old_files.get(name) == new_files.get(name):
            continue
        old, new = _lines(old_files.get(name, "")), _lines(new_files.get(name, ""))
        lines.append(f"--- approved/{name}" if name in old_files else "--- /dev/null")
        lines.append(f"+++ proposed/{name}" if name in new_files else "+++ /dev/null")
        if len(old) + len(new) > budget:
            is_complete = False
            continue
        budget -= len(old) + len(new)
        lines += islice(difflib.unified_diff(old, new, lineterm=""), _HEADER_LINES, None)
    shown = [_escaped(line[: CHARACTERS_MAX + 1]) for line in lines[:DIFF_LINES_MAX]]
    if len(lines) > DIFF_LINES_MAX or any(len(line) > CHARACTERS_MAX for line in shown):
        is_complete = False
    return CodeDiff("\n".join(map(_shortened, shown)), is_complete)


def _schedule(job: JobView) -> list[ChangedTerm]:
    """A row if the job doesn't start its learning-rate schedule again."""
    spec = JobSpec.of(job)
    if spec.start is None or not spec.start.rounds_before or spec.is_evaluation:
        return []
    resumes = Message.of("resumes after round {round:,}", round=spec.start.rounds_before)
    return [{"name": Message.of("learning-rate schedule"), "before": None, "after": resumes}]


def _document(job: JobView) -> dict[str, Any]:
    document = {field.name: getattr(part, field.name) for part in (job.terms, job.options) for field in fields(part)}
    for name in _RENAMED:
        del document[name]
    document |= terms_as_json(job)
    document["proposer"] = job.proposer
    document["participants"] = dict.fromkeys(invited(job), _TAKES_PART)
    document["recipe"] = JobSpec.of(job).as_json()
    return document


def _leaves(value: Any, path: _Path = ()) -> Iterator[tuple[_Path, str]]:
    """The text of each value that is set. A list of named objects, such as the columns, is compared by name."""
    if len(path) < DEPTH_MAX and (named := _by_name(value)):
        yield path, _text(list(named))
        value = named
    if isinstance(value, Mapping) and len(path) < DEPTH_MAX:
        for name, part in value.items():
            yield from _leaves(part, (*path, name))
    elif value is not None:
        yield path, _text(value)


def _by_name(value: Any) -> dict[str, Any]:
    if not isinstance(value, list):
        return {}
    named = {each["name"]: each for each in value if isinstance(each, dict) and isinstance(each.get("name"), str)}
    return named if len(named) == len(value) else {}


def _text(value: Any) -> str:
    """Different values get different texts: a string is quoted if it could be taken for anything else."""
    if isinstance(value, str) and value[:1].isalpha() and value not in ("true", "false", "null"):
        return value
    if isinstance(value, list) and value and all(isinstance(word, str) for word in value):
        return f"[{shlex.join(value)}]"
    return json.dumps(value, ensure_ascii=False, sort_keys=True, default=str)


def _change(path: _Path, before: str | None, after: str | None) -> ChangedTerm:
    """Long values begin shortly before their first difference, so that padding cannot hide it."""
    skipped = 0
    if before is not None and after is not None and max(len(before), len(after)) > CHARACTERS_MAX:
        same = sum(1 for _ in takewhile(bool, map(operator.eq, before, after, strict=False)))
        skipped = max(0, same - _CONTEXT_CHARACTERS)

    def shown(text: str | None) -> str | None:
        if text is None or text is _TAKES_PART:
            return text
        if skipped:
            text = "…" + text[skipped:]
        return _shortened(_escaped(text))

    name = _IN_WORDS.get(path) or _shortened(_escaped(".".join(path)))
    return {"name": name, "before": shown(before), "after": shown(after)}


def _files(source: str) -> dict[str, str]:
    try:
        return files_in(source) if source else {}
    except BundleError:
        return {SINGLE_FILE: source}


def _lines(text: str) -> list[str]:
    """`splitlines` would also split at control characters, and so hide them."""
    return text.replace("\r\n", "\n").removesuffix("\n").split("\n") if text else []


def _escaped(text: str) -> str:
    return "".join(char if char.isprintable() or char == "\t" else ascii(char)[1:-1] for char in text)


def _shortened(text: str) -> str:
    return text if len(text) <= CHARACTERS_MAX else text[:CHARACTERS_MAX] + "…"
