"""Parses a job file into `JobTerms`, the job specification that is proposed on the ledger.

The file is TOML or JSON. `name`, `purpose`, `rounds` and `recipe` (the model and training configuration) are required.
`FIELDS` lists all fields.
"""

import json
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from node.app.formats import protection_tables as tables
from node.app.formats.program_table import read_model_table
from node.base.codec import encode
from node.base.documents import read_json
from node.base.errors import ExplainedError
from node.base.types import OrgId, is_org_id
from node.learning.spec.recipe import custom_program_in, parse_recipe, privacy_in
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.contract import is_text
from node.ledger.contracts.training import (
    AGGREGATION_SINCE,
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    EARLY_START_SINCE,
    LEAF_VALUES_MAX,
    PARTICIPANTS_MAX,
    PROPOSE_JOB_SINCE,
    ROUNDS_MAX,
    START_WITH_MIN,
    Aggregation,
    AggregationTerms,
    EarlyStartTerms,
    JobOptions,
    JobTerms,
    LeafTerms,
    ProposeJob,
    aggregation_terms,
    named_terms,
    why_not_aggregation,
    why_not_early_start,
)
from node.ledger.contracts.training.types import NAME_CHARACTERS_MAX, RECIPE_BYTES_MAX
from node.programs.bundle import BundleError

FILE_BYTES_MAX = 1 << 20
FIELDS = frozenset(
    (
        "name",
        "purpose",
        "rounds",
        "patience",
        "recipe",
        "participants",
        "minimum",
        "start_with",
        "deadline_ms",
        "members",
    )
) | frozenset(tables.TABLES)
"""`members` is only used by scenarios, where it names each organisation's data file."""
DEADLINE_MS = 5_000
"""The default for `deadline_ms`."""


class JobFileError(ExplainedError):
    """The job file is invalid."""


@dataclass(frozen=True, slots=True)
class JobProposal:
    """Everything that a proposal puts on the ledger."""

    terms: JobTerms
    aggregation: Aggregation
    patience: int | None
    notes: tuple[str, ...] = ()
    """Explanations for the proposer, such as how `secure = "auto"` was resolved."""
    start_with: int | None = None
    """The number of approvals with which the proposer may start the job; None if it needs all."""

    def call(self, protocol: int) -> tuple[str, bytes]:
        """The method and payload for a network at this protocol version. Raises `JobFileError`."""
        recipe, aggregation = parse_recipe(self.terms.recipe), self.aggregation
        if aggregation.bits == Aggregation().bits and not aggregation.secure:
            # Unmasked values fit into 24 bits, so the precision is the same.
            aggregation = replace(aggregation, bits=24)
        options = JobOptions(
            aggregation=aggregation,
            holds_out=bool(recipe.held_out),
            leaf_values_max=LEAF_VALUES_MAX,
            patience=self.patience,
            privacy_cost=None if recipe.privacy is None else recipe.privacy.cost,
            start_with=self.start_with,
        )
        if protocol >= PROPOSE_JOB_SINCE:
            return "propose-job", encode(ProposeJob(self.terms, named_terms(options)))
        proposal = aggregation_terms(self.terms, options)
        if self.start_with is not None:
            if protocol < EARLY_START_SINCE:
                raise JobFileError(f"start_with {tables.UPGRADE}")
            return "propose-with-early-start", encode(EarlyStartTerms(proposal, self.start_with))
        if protocol >= AGGREGATION_SINCE:
            return "propose-with-aggregation", encode(proposal)
        if recipe.privacy is None and self.aggregation == Aggregation():
            return "propose-with-leaves", encode(proposal.proposal)
        feature = "[privacy]" if recipe.privacy else "secure = true" if aggregation.secure else "[aggregation]"
        raise JobFileError(f"{feature} {tables.UPGRADE}")


def read_proposal(
    file: Path,
    *,
    count: int,
    protocol: int,
    job: dict[str, Any] | None = None,
    rounds: int | None = None,
    participants: Sequence[str] = (),
    minimum: int | None = None,
    deadline_ms: int | None = None,
    patience: int | None = None,
    start_with: int | None = None,
    warn: Callable[[str], None] = lambda _warning: None,
) -> JobProposal:
    """The proposal of the job in `file` to a network of `count` members. Raises `JobFileError`, `LearnerError`.

    `job` replaces the file's contents, and the other optional arguments override single fields. `warn` is called for
    each unknown field.
    """
    job = read_job_file(file) if job is None else job
    terms = _terms(file, job, rounds, participants, minimum, count, deadline_ms, warn)
    count = len(terms.participants) or count
    chosen_minimum = terms.minimum if minimum is not None or "minimum" in job else None
    try:
        patience = _patience(file, job, patience)
        table = tables.read_aggregation(job)
        secure, reason = tables.resolve_secure(table, count, chosen_minimum, supported=protocol >= AGGREGATION_SINCE)
        aggregation = tables.aggregation_terms(table, count, secure=secure, private="privacy" in job)
    except ValueError as error:
        raise JobFileError(f"{file}: {error}") from error
    terms = replace(terms, minimum=chosen_minimum or tables.default_minimum(aggregation, count))
    privacy = privacy_in(terms.recipe)
    cost = None if privacy is None else privacy.cost
    if refusal := why_not_aggregation(
        aggregation, participants=count, minimum=terms.minimum, privacy_cost=cost, patience=patience
    ):
        raise JobFileError(f"{file}: {refusal.reason}")
    if start_with is None and "start_with" in job:
        start_with = _integer_field(file, job, "start_with", START_WITH_MIN, PARTICIPANTS_MAX)
    if start_with is not None:
        proposal = AggregationTerms(LeafTerms(terms, LEAF_VALUES_MAX, patience), aggregation, cost)
        if refusal := why_not_early_start(EarlyStartTerms(proposal, start_with), count):
            raise JobFileError(f"{file}: {refusal.reason}")
    return JobProposal(terms, aggregation, patience, (reason,) if reason else (), start_with)


def check_proposal(file: Path, *, rounds: int | None = None) -> JobProposal:
    """The proposal of the job to a network whose size suits it. Raises `JobFileError` if there is no such network.

    Also raises `LearnerError`.
    """
    job = read_job_file(file)
    terms = _terms(file, job, rounds, (), None, 1, None, lambda _warning: None)
    for field, limit in (("name", NAME_CHARACTERS_MAX), ("purpose", PURPOSE_CHARACTERS_MAX)):
        if not job[field] or not is_text(job[field], limit):
            raise JobFileError(f"{file}: `{field}` must have 1 to {limit} printable characters")
    program = custom_program_in(terms.recipe)
    # A source that is named by its digest is removed from the recipe before the proposal.
    if (program is None or program.sha256 is None) and len(terms.recipe) > RECIPE_BYTES_MAX:
        raise JobFileError(f"{file}: the recipe has {len(terms.recipe):,} bytes; the limit is {RECIPE_BYTES_MAX:,}")
    listed = len(terms.participants)
    if listed > PARTICIPANTS_MAX:
        raise JobFileError(f"{file}: a job has at most {PARTICIPANTS_MAX} participants, not {listed}")
    if 0 < listed < terms.minimum:
        raise JobFileError(f"{file}: `minimum` is {terms.minimum}, but `participants` lists only {listed}")
    # The smallest sufficient size: in a larger network, a robust rule's default needs a higher minimum.
    faulty = tables.read_aggregation(job).max_byzantine or 0
    count = min(max(tables.AUTO_PARTICIPANTS_MIN, terms.minimum, 3 * faulty + 1), PARTICIPANTS_MAX)
    if "start_with" in job:
        start_with = _integer_field(file, job, "start_with", START_WITH_MIN, PARTICIPANTS_MAX)
        count = max(count, start_with)
        if not listed and start_with < count:
            # The default minimum grows with the network, so only the proposal can tell whether it is too high.
            job = {name: value for name, value in job.items() if name != "start_with" or "minimum" in job}
    return read_proposal(file, job=job, count=count, protocol=AGGREGATION_SINCE, rounds=rounds)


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
    """Validate a job file without a network, and return its basic terms. Raises `JobFileError`, `LearnerError`.

    The terms lack the aggregation settings: to propose the job, use `read_proposal`, which has the same arguments.
    """
    return _terms(file, read_job_file(file), rounds, participants, minimum, count, deadline_ms, warn)


def _terms(
    file: Path,
    job: dict[str, Any],
    rounds: int | None,
    participants: Sequence[str],
    minimum: int | None,
    count: int,
    deadline_ms: int | None,
    warn: Callable[[str], None],
) -> JobTerms:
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
    content = _with_privacy(file, job, with_program(file, job["recipe"]), rounds)
    recipe = json.dumps(content, sort_keys=True, separators=(",", ":")).encode()
    parse_recipe(recipe)
    return JobTerms(
        name=job["name"],
        purpose=job["purpose"],
        participants=tuple(sorted(orgs)),
        rounds=rounds,
        minimum=minimum if minimum is not None else tables.default_minimum(Aggregation(), count),
        recipe=recipe,
        progress_deadline_ms=deadline_ms if deadline_ms is not None else DEADLINE_MS,
    )


def _with_privacy(file: Path, job: dict[str, Any], recipe: Any, rounds: int) -> Any:
    """Validate the protection settings, and copy `[privacy]` into the recipe."""
    try:
        tables.read_aggregation(job)
        _patience(file, job, None)
        privacy = tables.read_privacy(job, rounds)
    except ValueError as error:
        raise JobFileError(f"{file}: {error}") from error
    return {**recipe, "privacy": privacy.model_dump()} if privacy and isinstance(recipe, dict) else recipe


def _patience(file: Path, job: dict[str, Any], patience: int | None) -> int | None:
    if patience is None and "patience" in job:
        patience = _integer_field(file, job, "patience", 1, ROUNDS_MAX)
    if patience is not None and "privacy" in job:
        raise JobFileError(
            f"{file}: `patience` cannot be combined with [privacy], because early stopping would publish metrics "
            "without noise; remove one of them"
        )
    return patience


def with_program(file: Path, recipe: Any) -> Any:
    """Inline the source of the program that `model.file` names: a file or folder next to the job file, or a built-in.

    The program's extra files, also next to the job file, are listed with their SHA-256 digests.

    Raises `JobFileError`.
    """
    model = recipe.get("model") if isinstance(recipe, dict) else None
    if not isinstance(model, dict) or not isinstance(name := model.get("file"), str):
        return recipe
    try:
        return {**recipe, "model": read_model_table(file.parent, model)}
    except (BundleError, OSError, ValueError) as error:
        raise JobFileError(f"{file}: cannot read the program {name} or one of its files: {error}") from error


def read_job_file(file: Path) -> dict[str, Any]:
    """Parse a job file (TOML if it ends in .toml, otherwise JSON) and check that it has the required fields.

    TOML has no null, so omitting `batch_rows` means full-batch training. Raises `JobFileError`.
    """
    form = "TOML" if file.suffix.lower() == ".toml" else "JSON"
    try:
        if file.stat().st_size > FILE_BYTES_MAX:
            raise JobFileError(f"{file} is too large for a job file (limit: {FILE_BYTES_MAX} bytes)")
        content = file.read_bytes()
        job = (
            read_toml(content.decode("utf-8-sig"))
            if form == "TOML"
            else json.loads(content, object_pairs_hook=tables.reject_repeats)
        )
    except OSError as error:
        raise JobFileError(f"cannot read {file}: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise JobFileError(f"{file} is not valid {form}: {error}") from error
    if not isinstance(job, dict) or not {"name", "purpose", "rounds", "recipe"} <= job.keys():
        what = "must have" if form == "TOML" else "must be a JSON object with"
        raise JobFileError(f"{file} {what} `name`, `purpose`, `rounds` and `recipe`")
    for field in ("name", "purpose"):
        # JSON can escape lone surrogates, which the ledger cannot store.
        if isinstance(text := job[field], str) and any("\ud800" <= char <= "\udfff" for char in text):
            raise JobFileError(f"{text!r} is not UTF-8; fix `{field}` in {file}")
    try:
        tables.check_placement(job, FIELDS)
    except (ValueError, RecursionError) as error:
        raise JobFileError(f"{file}: {error}") from error
    training = job["recipe"].get("training") if isinstance(job["recipe"], dict) else None
    if isinstance(training, dict) and training.get("optimiser") == "adamw":
        # "adam" is AdamW, and the only spelling that older members accept in a recipe.
        training["optimiser"] = "adam"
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
