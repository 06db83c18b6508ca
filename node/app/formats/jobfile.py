"""Parses a job file into `JobTerms`, the job specification that is proposed on the ledger.

The file is TOML or JSON. `name`, `purpose`, `rounds` and `recipe` (the model and training configuration) are required.
`FIELDS` lists all fields.
"""

import hashlib
import json
import tomllib
from collections.abc import Callable, Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from node.base.codec import encode
from node.base.documents import read_json
from node.base.errors import ExplainedError
from node.base.types import OrgId, is_org_id
from node.learning.program.catalog import builtin_programs
from node.learning.spec.recipe import parse_recipe
from node.ledger.contracts.training import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    LEAF_VALUES_MAX,
    PARTICIPANTS_MAX,
    ROUNDS_MAX,
    JobTerms,
    LeafTerms,
)

FILE_BYTES_MAX = 1 << 20
FIELDS = frozenset(
    ("name", "purpose", "rounds", "patience", "recipe", "participants", "minimum", "deadline_ms", "members")
)
"""`members` is only used by scenarios, where it names each organisation's data file."""
DEADLINE_MS = 5_000
"""The default for `deadline_ms`."""
CONTRIBUTORS_MIN = 2
"""By default, half of the participants must contribute, but at least this many if the job has that many."""


class JobFileError(ExplainedError):
    """The job file is invalid."""


def terms_from_file(
    file: Path,
    *,
    rounds: int | None,
    participants: Sequence[str],
    minimum: int | None,
    count: int,
    deadline_ms: int | None,
    warn: Callable[[str], None] = lambda _warning: None,
) -> JobTerms:
    """The terms of the job that `file` describes. Raises `JobFileError`, `LearnerError`.

    Arguments override the file. `count` is the number of participants if none are named. `warn` is called for each
    unknown field.
    """
    job = read_job_file(file)
    for field in sorted(job.keys() - FIELDS):
        (closest,) = get_close_matches(field, sorted(FIELDS), n=1, cutoff=0)
        warn(f"{file}: ignoring unknown field `{field}`; did you mean `{closest}`?")
    for field in ("name", "purpose"):
        if not isinstance(job[field], str):
            raise JobFileError(f"{file}: `{field}` must be a string, not {job[field]!r}")
    if rounds is None:
        rounds = _integer_field(file, job, "rounds", 1, ROUNDS_MAX)
    if minimum is None and "minimum" in job:
        minimum = _integer_field(file, job, "minimum", 1, PARTICIPANTS_MAX)
    if deadline_ms is None and "deadline_ms" in job:
        deadline_ms = _integer_field(file, job, "deadline_ms", DEADLINE_MS_MIN, DEADLINE_MS_MAX)
    names = participants or job.get("participants", [])
    if not isinstance(names, Sequence) or isinstance(names, str):
        raise JobFileError(f"{file}: `participants` must be a list of organisations, not {names!r}")
    invalid = [org for org in names if not isinstance(org, str) or not is_org_id(org)]
    if invalid:
        raise JobFileError(f"{invalid[0]!r} is not a valid organisation name")
    orgs = {OrgId(org) for org in names}
    count = len(orgs) or count
    recipe = json.dumps(with_program(file, job["recipe"]), sort_keys=True, separators=(",", ":")).encode()
    parse_recipe(recipe)
    return JobTerms(
        name=job["name"],
        purpose=job["purpose"],
        participants=tuple(sorted(orgs)),
        rounds=rounds,
        minimum=minimum if minimum is not None else max(min(count, CONTRIBUTORS_MIN), count // 2),
        recipe=recipe,
        progress_deadline_ms=deadline_ms if deadline_ms is not None else DEADLINE_MS,
    )


def proposal(file: Path, terms: JobTerms, patience: int | None = None) -> tuple[str, bytes]:
    """The method and payload of a job proposal. `patience` defaults to the file's. Raises `JobFileError`."""
    job = read_job_file(file)
    if patience is None and "patience" in job:
        patience = _integer_field(file, job, "patience", 1, ROUNDS_MAX)
    return proposing(terms, patience)


def proposing(terms: JobTerms, patience: int | None) -> tuple[str, bytes]:
    """The method and payload of a job proposal. `patience` enables early stopping."""
    has_holdout = bool(parse_recipe(terms.recipe).held_out)
    return "propose-with-leaves", encode(LeafTerms(terms, LEAF_VALUES_MAX, patience, has_holdout))


def with_program(file: Path, recipe: Any) -> Any:
    """Inline the source of the program that `model.file` names: a file next to the job file, or a built-in program.

    The program's extra files, also next to the job file, are listed with their SHA-256 digests.

    Raises `JobFileError`.
    """
    model = recipe.get("model") if isinstance(recipe, dict) else None
    if not isinstance(model, dict) or not isinstance(name := model.get("file"), str):
        return recipe
    path = file.parent / name
    try:
        builtin = builtin_programs().get(name.removesuffix(".py"))
        source = builtin if builtin is not None and not path.exists() else path.read_text("utf-8-sig")
        files = model.get("files", [])
        if isinstance(files, list):
            files = {str(filename): _digest_of(file.parent / str(filename)) for filename in files}
    except (OSError, ValueError) as error:
        raise JobFileError(f"{file}: cannot read the program {name} or one of its files: {error}") from error
    model_fields = {field: value for field, value in model.items() if field != "file"}
    return {**recipe, "model": {"kind": "program", **model_fields, "files": files, "source": source}}


def _digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def read_job_file(file: Path) -> dict[str, Any]:
    """Parse a job file (TOML if it ends in .toml, otherwise JSON) and check that it has the required fields.

    TOML has no null, so omitting `batch_rows` means full-batch training. Raises `JobFileError`.
    """
    form = "TOML" if file.suffix.lower() == ".toml" else "JSON"
    try:
        if file.stat().st_size > FILE_BYTES_MAX:
            raise JobFileError(f"{file} is too large for a job file (limit: {FILE_BYTES_MAX} bytes)")
        content = file.read_bytes()
        job = read_toml(content.decode("utf-8-sig")) if form == "TOML" else json.loads(content)
    except OSError as error:
        raise JobFileError(f"cannot read {file}: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise JobFileError(f"{file} is not valid {form}: {error}") from error
    if not isinstance(job, dict) or not {"name", "purpose", "rounds", "recipe"} <= job.keys():
        what = "must have" if form == "TOML" else "must be a JSON object with"
        raise JobFileError(f"{file} {what} `name`, `purpose`, `rounds` and `recipe`")
    return job


def read_toml(text: str) -> dict[str, Any]:
    """Parse a job in TOML. Raises `ValueError`, also for values that JSON cannot represent."""

    def refuse(value: Any) -> None:
        raise ValueError(f"put {value} in quotes: job files don't support dates or times")

    job: dict[str, Any] = json.loads(json.dumps(tomllib.loads(text), default=refuse))
    recipe = job.get("recipe")
    if isinstance(recipe, dict) and isinstance(recipe.get("training"), dict):
        recipe["training"].setdefault("batch_rows", None)
    return job


def _integer_field(file: Path, job: dict[str, Any], field: str, minimum_value: int, maximum_value: int) -> int:
    number = job[field]
    # `isinstance` would accept booleans.
    if type(number) is not int or not minimum_value <= number <= maximum_value:
        raise JobFileError(
            f"{file}: `{field}` must be an integer from {minimum_value} to {maximum_value}, not {number!r}"
        )
    return number


def recipe_for_display(recipe: bytes) -> Any:
    """Parse a recipe for display. Returns None for invalid JSON, so that a bad proposal can't break the job list."""
    try:
        return read_json(recipe)
    except ValueError:
        return None
