"""The job file that an operator proposes, as the ledger's terms.

It is TOML or JSON with `name`, `purpose`, `rounds` and `recipe`; it may have `participants`, `minimum` and
`deadline_ms`.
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
from node.learning.program.catalog import shipped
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
"""`members` is a scenario's own: it names the data file of each organisation."""
DEADLINE_MS = 5_000
"""Where nobody says otherwise."""
CONTRIBUTORS_MIN = 2
"""Where nobody says otherwise, half of the participants must contribute, and two where there are two."""


class JobFileError(ExplainedError):
    """A job file that cannot be proposed; the text says what to mend."""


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

    What is given here wins over the file. `count` is how many take part where nobody says who; `warn` hears of fields
    that have no effect.
    """
    described = read_job_file(file)
    for field in sorted(described.keys() - FIELDS):
        (closest,) = get_close_matches(field, sorted(FIELDS), n=1, cutoff=0)
        warn(f"{file}: `{field}` is no field of a job and has no effect; the closest one is `{closest}`")
    for field in ("name", "purpose"):
        if not isinstance(described[field], str):
            raise JobFileError(f"{file}: `{field}` is a text, not {described[field]!r}")
    if rounds is None:
        rounds = _whole_number(file, described, "rounds", 1, ROUNDS_MAX)
    if minimum is None and "minimum" in described:
        minimum = _whole_number(file, described, "minimum", 1, PARTICIPANTS_MAX)
    if deadline_ms is None and "deadline_ms" in described:
        deadline_ms = _whole_number(file, described, "deadline_ms", DEADLINE_MS_MIN, DEADLINE_MS_MAX)
    named = participants or described.get("participants", [])
    if not isinstance(named, Sequence) or isinstance(named, str):
        raise JobFileError(f"{file}: `participants` is a list of organisations, not {named!r}")
    strangers = [org for org in named if not isinstance(org, str) or not is_org_id(org)]
    if strangers:
        raise JobFileError(f"{strangers[0]!r} is no organisation's name")
    orgs = {OrgId(org) for org in named}
    count = len(orgs) or count
    recipe = json.dumps(with_program(file, described["recipe"]), sort_keys=True, separators=(",", ":")).encode()
    parse_recipe(recipe)
    return JobTerms(
        name=described["name"],
        purpose=described["purpose"],
        participants=tuple(sorted(orgs)),
        rounds=rounds,
        minimum=minimum if minimum is not None else max(min(count, CONTRIBUTORS_MIN), count // 2),
        recipe=recipe,
        progress_deadline_ms=deadline_ms if deadline_ms is not None else DEADLINE_MS,
    )


def proposal(file: Path, terms: JobTerms, patience: int | None = None) -> tuple[str, bytes]:
    """Method and payload that propose a job. Without `patience` the file's counts. Raises `JobFileError`."""
    described = read_job_file(file)
    if patience is None and "patience" in described:
        patience = _whole_number(file, described, "patience", 1, ROUNDS_MAX)
    return proposing(terms, patience)


def proposing(terms: JobTerms, patience: int | None) -> tuple[str, bytes]:
    """Method and payload that propose a job, which ends early only with `patience`."""
    holds_out = bool(parse_recipe(terms.recipe).held_out)
    return "propose-with-leaves", encode(LeafTerms(terms, LEAF_VALUES_MAX, patience, holds_out))


def with_program(file: Path, recipe: Any) -> Any:
    """The recipe with the program itself where the job file names one: `file` beside it, or one that is shipped.

    Its further files lie there too, and are named by their digests.

    Raises `JobFileError`.
    """
    model = recipe.get("model") if isinstance(recipe, dict) else None
    if not isinstance(model, dict) or not isinstance(name := model.get("file"), str):
        return recipe
    path = file.parent / name
    try:
        known = shipped().get(name.removesuffix(".py"))
        source = known if known is not None and not path.exists() else path.read_text("utf-8-sig")
        files = model.get("files", [])
        if isinstance(files, list):
            files = {str(other): _digest_of(file.parent / str(other)) for other in files}
    except (OSError, ValueError) as error:
        raise JobFileError(f"{file} names the program {name}, and a file cannot be read: {error}") from error
    described = {field: value for field, value in model.items() if field != "file"}
    return {**recipe, "model": {"kind": "program", **described, "files": files, "source": source}}


def _digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def read_job_file(file: Path) -> dict[str, Any]:
    """What stands in the file, TOML where its name ends in .toml and else JSON, with all that a job must say.

    TOML has no null: all rows at once are meant where `batch_rows` is left out. Raises `JobFileError`.
    """
    form = "TOML" if file.suffix.lower() == ".toml" else "JSON"
    try:
        if file.stat().st_size > FILE_BYTES_MAX:
            raise JobFileError(f"{file} has more than {FILE_BYTES_MAX} bytes: that is no job")
        content = file.read_bytes()
        described = read_toml(content.decode("utf-8-sig")) if form == "TOML" else json.loads(content)
    except OSError as error:
        raise JobFileError(f"{file} cannot be read: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise JobFileError(f"{file} cannot be read as {form}: {error}") from error
    if not isinstance(described, dict) or not {"name", "purpose", "rounds", "recipe"} <= described.keys():
        what = "must have" if form == "TOML" else "must be a JSON object with"
        raise JobFileError(f"{file} {what} `name`, `purpose`, `rounds` and `recipe`")
    return described


def read_toml(text: str) -> dict[str, Any]:
    """The job that a TOML text describes. Raises `ValueError`, also for what JSON cannot say."""

    def refuse(value: Any) -> None:
        raise ValueError(f"put {value} between quotes: a job has no dates and times")

    described: dict[str, Any] = json.loads(json.dumps(tomllib.loads(text), default=refuse))
    recipe = described.get("recipe")
    if isinstance(recipe, dict) and isinstance(recipe.get("training"), dict):
        recipe["training"].setdefault("batch_rows", None)
    return described


def _whole_number(file: Path, described: dict[str, Any], field: str, least: int, most: int) -> int:
    number = described[field]
    # Python takes true for 1.
    if type(number) is not int or not least <= number <= most:
        raise JobFileError(f"{file}: `{field}` is a whole number, not {number!r}, and {least} to {most}")
    return number


def shown_recipe(recipe: bytes) -> Any:
    """The recipe as JSON; None for bytes that are none, which any member may propose: the list is read all the same."""
    try:
        return read_json(recipe)
    except ValueError:
        return None
