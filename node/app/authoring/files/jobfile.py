"""`JobFile` declares the fields of a job file, and turns them into a proposal for the ledger."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import fields, replace
from pathlib import Path
from typing import Annotated, Any, Final, Self

from pydantic import (
    BeforeValidator,
    Field,
    SkipValidation,
    ValidationError,
    ValidationInfo,
    field_validator,
    model_validator,
)
from pydantic_core import PydanticCustomError

from node.app.authoring.files import protection_tables as tables
from node.app.authoring.files.about_table import AboutTable, KeepUntil
from node.app.authoring.files.draft_origins import stale_warning
from node.app.authoring.files.field_errors import explain_fields
from node.app.authoring.files.job_forms import advice_for_unknown, form_of
from node.app.authoring.files.job_proposal import JobFileError, JobProposal
from node.app.authoring.files.job_toml import read_toml
from node.app.authoring.files.older_recipes import recipe_for_protocol
from node.app.authoring.files.pooled_metrics import resolve_pooling
from node.app.authoring.files.program_table import ProgramTable
from node.app.authoring.files.recipe_size import require_recipe_size
from node.app.authoring.files.script_features import require_selection_metric
from node.base.config_files import parse_json, read_config
from node.base.errors import LISTED_ERRORS_MAX, describe_errors
from node.base.file_limits import OversizedError
from node.base.limits import MAX_UPDATE_DEFAULT
from node.base.messages import Message
from node.base.ml.selection import direction_problem
from node.base.output_links import require_no_output_link
from node.base.sandbox.bundle import BundleError
from node.base.types import PROTOCOL_VERSION, OrgId, is_org_id
from node.learning.spec.families import Family, Feature, family_of
from node.learning.spec.fields import StrictModel
from node.learning.spec.job import JobSpec
from node.learning.spec.settings import UNUSED_TRAINING, PrivacySettings, Training
from node.learning.spec.sums import NOT_ROBUST
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.contract import is_text
from node.ledger.contracts.training import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    PARTICIPANTS_MAX,
    ROUNDS_MAX,
    START_WITH_MIN,
    Aggregation,
    EarlyStartTerms,
    JobOptions,
    JobTerms,
    aggregation_terms,
    why_not_aggregation,
    why_not_early_start,
)
from node.ledger.contracts.training.exact import exact_options
from node.ledger.contracts.training.types import NAME_CHARACTERS_MAX
from node.ledger.contracts.training.validation import SECURE_MINIMUM

DEADLINE_MS: Final = 5_000
"""The default for `deadline_ms`."""
_ROBUST_PARTICIPANTS_MIN: Final = 4
_REQUIRED: Final = ("name", "purpose", "rounds", "recipe")

Warn = Callable[[str], None]


def _require_org(name: object) -> object:
    if not isinstance(name, str) or not is_org_id(name):
        raise ValueError(f"{name!r} is not a valid organisation name")
    return name


class JobFile(StrictModel):
    """A training job, in TOML if the file's name ends in `.toml`, and otherwise in JSON.

    `lepton job new` drafts one; for an example, see docs/privacy.md#propose-and-review. Unknown fields are errors.
    """

    name: str = Field(min_length=1, max_length=NAME_CHARACTERS_MAX)
    """The name that members see when they are asked to approve the job."""
    purpose: str = Field(min_length=1, max_length=PURPOSE_CHARACTERS_MAX)
    """What the model is for. Granted data can only be used if the grant's purpose matches exactly."""
    rounds: int = Field(ge=1, le=ROUNDS_MAX)
    """The number of training rounds, or for trees, of boosting rounds. `--rounds` overrides it."""
    patience: int | None = Field(default=None, ge=1, le=ROUNDS_MAX)
    """Early stopping: end the job after this many consecutive rounds without a better model. Off by default.

    It uses the metrics that members report, so it has no effect without `held_out`, and excludes `[privacy]`.
    `--patience` overrides it.
    """
    pooled_metrics: Sequence[str] = ()
    """Up to 16 metrics that a secure job sums under its masks. See docs/model-selection.md."""
    # Not a `Recipe`: the ledger gets the fields as they were written, without the defaults.
    recipe: dict[str, Any]
    """The features, model and training settings: see `[recipe]` below."""
    participants: Sequence[Annotated[OrgId, BeforeValidator(_require_org)]] = ()
    """The members that train, such as `["north", "south"]`; at most 64. Default: all. `--participant` overrides it."""
    minimum: int | None = Field(default=None, ge=1, le=PARTICIPANTS_MAX)
    """The minimum number of contributors per round. `--minimum` overrides it.

    Default: more than two thirds of the participants in secure and robust jobs; otherwise half, but at least two if
    there are two. Trees need all.
    """
    start_with: int | None = Field(default=None, ge=START_WITH_MIN, le=PARTICIPANTS_MAX)
    """The number of approvals with which the proposer may start the job without the others. Default: all must approve.

    At least `minimum`, and what the aggregation rule needs. `--start-with` overrides it.
    """
    deadline_ms: int = Field(default=DEADLINE_MS, ge=DEADLINE_MS_MIN, le=DEADLINE_MS_MAX)
    """A member that shows no progress for this long may be declared late. `--deadline-ms` overrides it."""
    aggregation: tables.AggregationTable = tables.AggregationTable()
    """How updates are encoded, protected and combined."""
    privacy: PrivacySettings | None = None
    """Differential privacy; off by default.

    The proposal copies this table into the recipe on the ledger, together with the number of rounds.
    """
    accept_header: bool = False
    """Publish column names that look like values. See docs/formats.md#keep-the-header."""
    keep_until: KeepUntil = None
    """The last day on which members keep the job's files, in UTC.
    See docs/stopping.md#delete-a-job-or-study."""
    about: AboutTable = AboutTable()
    """The investigator, a contact, an ethics reference and a description."""
    members: SkipValidation[dict[str, str] | None] = None
    """Only for `lepton spawn`: the data file of each organisation, in the same folder.

    By default, each file is named after its organisation.
    """

    @field_validator("*", mode="before")
    @classmethod
    def _reject_null(cls, value: object, info: ValidationInfo) -> object:
        if value is None and info.field_name != "members":
            raise PydanticCustomError("null", "must not be null")
        return value

    @field_validator("name", "purpose")
    @classmethod
    def _check_printable(cls, text: str) -> str:
        if not is_text(text, len(text)):
            raise PydanticCustomError("string_unprintable", "must be printable")
        return text

    @model_validator(mode="after")
    def _check(self) -> Self:
        self._check_features()
        listed = len(set(self.participants))
        if listed > PARTICIPANTS_MAX:
            raise ValueError(f"a job has at most {PARTICIPANTS_MAX} participants, not {listed}")
        if 0 < listed < (self.minimum or 0):
            template = "`minimum` is {minimum}, but `participants` lists only {count}"
            raise ValueError(Message.of(template, minimum=self.minimum, count=listed))
        is_plain = self.aggregation.secure is False and self.privacy is None
        if is_plain and self.aggregation.update_limit < MAX_UPDATE_DEFAULT:
            raise ValueError(
                "a max_update below 4 applies only to secure and private jobs; remove it, or set secure = true"
            )
        if self.patience is not None and self.privacy is not None:
            template = (
                "`patience` cannot be combined with [privacy], because early stopping would publish metrics without "
                "noise; remove one of them"
            )
            raise ValueError(Message.of(template))
        return self

    def _check_features(self) -> None:
        family, table = self.family, self.aggregation
        # A program's recipe is rejected when it is complete, which names the field.
        if self.privacy is not None and not family.runs_program:
            family.require(Feature.PRIVACY, ValueError)
        table.require_features(family)

    def _check_participants(self, count: int) -> None:
        for setting, value in (("minimum", self.minimum), ("start_with", self.start_with)):
            if value not in (None, count):
                self.family.require(Feature.DROPOUTS, ValueError, setting=setting, value=value, count=count)
        if self.aggregation.secure is False and count >= SECURE_MINIMUM:
            self.family.require(Feature.UNMASKED, ValueError, count=SECURE_MINIMUM)
        if self.family.is_exact and self.aggregation.secure is True and count < SECURE_MINIMUM:
            sent = "histograms" if self.family.sums_histograms else "sums"
            raise ValueError(
                f"secure = true needs {SECURE_MINIMUM} participants, and the job has {count}; add participants, or "
                f"remove it if they may see each other's {sent}"
            )

    @classmethod
    def read(
        cls, file: Path, job: Mapping[str, Any] | None = None, warn: Warn | None = None, **overrides: Any
    ) -> JobFile:
        """Read and validate a job file, except for its recipe. Raises `JobFileError`.

        `job` replaces the file's contents. `overrides` replace single fields, unless they are None or an empty list.
        `warn` is called for each field that has no effect.
        """
        assert overrides.keys() <= cls.model_fields.keys(), "only fields can be overridden"
        with _blaming(file):
            job = read_job_file(file) if job is None else _normalized(job)
        warn = warn or (lambda _warning: None)
        if unknown := sorted(job.keys() - cls.model_fields.keys())[:LISTED_ERRORS_MAX]:
            advice = {name: advice_for_unknown(name, job.get("recipe"), cls.model_fields) for name in unknown}
            faults = Message(", ").join(Message(f"`{name}` (", advice[name], ")") for name in unknown)
            raise JobFileError(Message.of("{file}: unknown field {fields}", file=file, fields=faults))
        given = {name: value for name, value in overrides.items() if value not in (None, (), [])}
        try:
            parsed = cls.model_validate({**job, **given})
        except ValidationError as error:
            is_file_valid = all(fault["loc"] and fault["loc"][0] in given for fault in error.errors())
            raise JobFileError(("" if is_file_valid else f"{file}: ") + explain_fields(cls, error)) from error
        if parsed.patience is not None and not JobSpec.from_json(parsed.recipe).holds_out:
            template = "{file}: `patience` has no effect without validation rows; set held_out = true in [recipe]"
            warn(Message.finding("setting-ignored", template, file=file))
        if parsed.family.owns_loop and (warning := stale_warning(file, parsed.recipe)):
            warn(warning)
        if parsed.family.owns_loop and _sets_training(parsed.recipe):
            template = (
                "{file}: [recipe.training] has no effect, because the program has its own training loop; remove it"
            )
            warn(Message.finding("setting-ignored", template, file=file))
        return parsed

    @property
    def family(self) -> Family:
        """The family of the model."""
        return family_of(self.recipe)

    @property
    def update_limit(self) -> float | None:
        """The limit on each value's change that the job has in a large enough network; None if it has none."""
        count = len(set(self.participants)) or PARTICIPANTS_MAX
        if self.is_secure(count) or self.privacy is not None:
            return self.aggregation.update_limit
        return None

    def is_secure(self, count: int) -> bool:
        """Whether the job has secure aggregation with `count` participants."""
        if self.aggregation.secure != "auto":
            return self.aggregation.secure is True
        if count < SECURE_MINIMUM:
            return False
        return not self.aggregation.why_unmasked(self.minimum, self.start_with)

    def terms(self, file: Path, count: int = 1) -> JobTerms:
        """The basic terms, without aggregation, in a network of `count` members. Raises `JobFileError`, `LearnerError`.

        Programs are read from the folder of `file`. For trees, the terms' `rounds` are sums, not boosting rounds.
        """
        recipe, family, form = with_program(file, self.recipe), self.family, form_of(self.family)
        # Reported here, because otherwise the user would first have to complete a table that cannot stay.
        if "training" in recipe and "training" in family.inapplicable:
            raise JobFileError(f"{file}: {family.inapplicable['training']}")
        with _blaming(file):
            recipe = form.with_rounds(recipe, self.rounds, self.patience)
        if self.privacy is not None:
            recipe = {**recipe, "privacy": {**self.privacy.model_dump(), "rounds": self.rounds}}
        spec, orgs = JobSpec.from_json(recipe), tuple(sorted(set(self.participants)))
        _ = spec.recipe
        if (problem := direction_problem(spec.selection)) is not None:
            raise JobFileError(f"{file}: the {problem}")
        try:
            rounds = form.ledger_rounds(spec.recipe, self.rounds)
        except ValueError as error:
            raise JobFileError(str(error)) from error
        count = len(orgs) or count
        return JobTerms(
            name=self.name,
            purpose=self.purpose,
            participants=orgs,
            rounds=rounds,
            minimum=count if family.is_exact else self.minimum or tables.default_minimum(Aggregation(), count),
            recipe=spec.encoded,
            exponent=self.aggregation.first_exponent,
            progress_deadline_ms=self.deadline_ms,
            weight_cap_permille=tables.WEIGHT_CAPS_PERMILLE[self.aggregation.weighting],
        )

    def proposal(self, file: Path, count: int, protocol: int) -> JobProposal:
        """The proposal to a network of `count` members. Raises `JobFileError`, `LearnerError`."""
        recipe, notes = recipe_for_protocol(self.recipe, protocol)
        terms = self.model_copy(update={"recipe": recipe}).terms(file, count)
        count = len(terms.participants) or count
        with _blaming(file):
            require_recipe_size(terms.recipe)
            self._check_participants(count)
            require_selection_metric(JobSpec.lenient(terms.recipe))
        about = self.about.terms(self.keep_until)
        if self.family.is_exact:
            return JobProposal(terms, replace(exact_options(count), about=about), notes)
        secure = self.is_secure(count)
        aggregation = self.aggregation.terms(count, secure=secure, private=self.privacy is not None)
        if aggregation.is_robust and JobSpec.lenient(terms.recipe).sums:
            raise JobFileError(f"{file}: {NOT_ROBUST}")
        terms = replace(terms, minimum=self._minimum(aggregation, count))
        cost = None if self.privacy is None else self.privacy.cost
        given = {name: getattr(self, name) for name in FILE_TERMS}
        given["server_optimizer"] = self.aggregation.optimizer
        with _blaming(file):
            given["pooled_metrics"], pooling = resolve_pooling(self.pooled_metrics, terms, secure)
        options = JobOptions(aggregation, privacy_cost=cost, about=about, **given)
        refusal = why_not_aggregation(
            aggregation, participants=count, minimum=terms.minimum, privacy_cost=cost, patience=self.patience
        )
        if refusal is None and self.start_with is not None:
            refusal = why_not_early_start(EarlyStartTerms(aggregation_terms(terms, options), self.start_with), count)
        if refusal is not None:
            raise JobFileError(f"{file}: {refusal.reason}")
        large_model_bits = self.aggregation.large_model_bits(count) if secure and cost is None else None
        if not secure:
            notes += self._mask_notes(count)
        if terms.minimum >= count > 1 and JobSpec.lenient(terms.recipe).cutoff_ms is not None:
            template = (
                "the time limit has no effect, because every round needs all {count} participants. Set steps_min in "
                "[recipe.time_limit], or lower `minimum`"
            )
            notes += (Message.finding("setting-ignored", template, count=count),)
        return JobProposal(terms, options, (*notes, *filter(None, [pooling])), large_model_bits).for_protocol(protocol)

    def _minimum(self, aggregation: Aggregation, count: int) -> int:
        if self.minimum is not None:
            return self.minimum
        minimum = tables.default_minimum(aggregation, count)
        is_default = "secure" not in self.aggregation.model_fields_set
        if aggregation.secure and is_default and self.start_with is not None:
            # Masks that nobody asked for must not rule out an early start.
            return min(minimum, self.start_with)
        return minimum

    def _mask_notes(self, count: int) -> tuple[str, ...]:
        """Why a job has no masks although it has enough participants. A robust rule is the proposer's own choice."""
        if count < SECURE_MINIMUM or self.aggregation.rule != "fedavg":
            return ()
        note = Message.finding(
            "masks-ruled-out",
            "updates are not masked, because the job has {setting}. Each participant must accept that to approve it",
            setting=self.aggregation.why_unmasked(self.minimum, self.start_with),
        )
        return (note,)

    def check(self, file: Path) -> JobProposal:
        """The proposal to a network whose size suits the job. Raises `JobFileError` if there is no such network.

        Also raises `LearnerError`.
        """
        # The smallest sufficient size: in a larger network, a robust rule's default needs a higher minimum.
        faulty, start_with = self.aggregation.max_byzantine or 0, self.start_with or 0
        count = min(max(_ROBUST_PARTICIPANTS_MIN, self.minimum or 0, 3 * faulty + 1, start_with), PARTICIPANTS_MAX)
        if self.family.is_exact:
            fewest = SECURE_MINIMUM - 1 if self.aggregation.secure is False else SECURE_MINIMUM
            count = self.minimum or start_with or fewest
        # The default minimum grows with the network, so only the real proposal can tell whether it is too high.
        is_undecided = not self.participants and self.minimum is None and start_with < count
        job = self.model_copy(update={"start_with": None}) if is_undecided else self
        return job.proposal(file, count, PROTOCOL_VERSION)


@contextmanager
def _blaming(file: Path) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise JobFileError(Message(f"{file}: ", str(error))) from error


FILE_TERMS: Final = tuple(
    term.name
    for term in fields(JobOptions)
    if term.name in JobFile.model_fields and term.name not in ("about", "aggregation")
)
"""The terms that have the same name and value in a job file, on the ledger and in a job's JSON."""


def read_proposal(
    file: Path,
    *,
    count: int,
    protocol: int,
    job: Mapping[str, Any] | None = None,
    warn: Warn | None = None,
    **overrides: Any,
) -> JobProposal:
    """`JobFile.read`, then `JobFile.proposal`."""
    return JobFile.read(file, job, warn, **overrides).proposal(file, count, protocol)


def terms_from_file(file: Path, *, count: int = 1, warn: Warn | None = None, **overrides: Any) -> JobTerms:
    """`JobFile.read`, then `JobFile.terms`. To propose the job, use `read_proposal`."""
    return JobFile.read(file, None, warn, **overrides).terms(file, count)


def with_program(file: Path, recipe: Any) -> Any:
    """Inline the source of the program that `model.file` names: a file or folder next to the job file, or a built-in.

    The program's extra files, also next to the job file, are listed with their SHA-256 digests. A program with its own
    loop gets placeholders for the required fields that it doesn't use.

    Raises `JobFileError`.
    """
    if family_of(recipe).owns_loop:
        recipe = {"seed": 0, "training": dict(UNUSED_TRAINING), **recipe}
    try:
        table = ProgramTable.of(recipe)
    except ValidationError as error:
        raise JobFileError(f"{file}: invalid [recipe.model]: {describe_errors(error)}") from error
    if table is None:
        return recipe
    try:
        return {**recipe, "model": table.read(file.parent)}
    except (BundleError, OSError, ValueError) as error:
        raise JobFileError(f"{file}: cannot read the program {table.file} or one of its files: {error}") from error


def _normalized(job: Any) -> Any:
    return form_of(family_of(job.get("recipe"))).normalize(job) if isinstance(job, Mapping) else job


def _sets_training(recipe: Mapping[str, Any]) -> bool:
    """Whether `training` differs from the placeholder. A continued job has that with its defaults written out."""
    try:
        training = Training.model_validate(recipe.get("training", UNUSED_TRAINING))
    except ValidationError:
        return True
    return training != Training.model_validate(UNUSED_TRAINING)


def read_job_file(file: Path) -> dict[str, Any]:
    """Decode a job file (TOML if it ends in .toml, otherwise JSON) and check that it has the required fields.

    TOML has no null, so omitting `batch_rows` means full-batch training. Raises `JobFileError`.
    """
    form = "TOML" if file.suffix.lower() == ".toml" else "JSON"
    try:
        require_no_output_link(file)
        content = read_config(file)
        job = read_toml(content.decode("utf-8-sig")) if form == "TOML" else parse_json(content, tables.reject_repeats)
    except OSError as error:
        raise JobFileError(f"cannot read {file}: {error.strerror}") from error
    except OversizedError as error:
        raise JobFileError(f"{file} {error}") from error
    except ValueError as error:
        template = "{file} is not valid {form}: {error}"
        raise JobFileError(Message.of(template, file=file, form=form, error=error)) from error
    return check_document(file, job)


def check_document(file: Path, job: Any) -> dict[str, Any]:
    """Check that a decoded job file has the required fields, and no misplaced protection. Raises `JobFileError`."""
    with _blaming(file):
        job = _normalized(job)
    missing = [f"`{name}`" for name in _REQUIRED if name not in job] if isinstance(job, dict) else None
    if missing != []:
        template = "{file} must be a JSON object with `name`, `purpose`, `rounds` and `recipe`{cause}"
        if file.suffix.lower() == ".toml":
            template = "{file} must have `name`, `purpose`, `rounds` and `recipe`{cause}"
        cause = Message.of("; it has no {fields}", fields=", ".join(missing)) if missing else ""
        raise JobFileError(Message.of(template, file=file, cause=cause))
    for name in ("name", "purpose"):
        # JSON can escape lone surrogates, which the ledger cannot store.
        if isinstance(text := job[name], str) and any("\ud800" <= char <= "\udfff" for char in text):
            raise JobFileError(f"{text!r} is not UTF-8; fix `{name}` in {file}")
    try:
        tables.check_placement(job, JobFile.model_fields)
    except (ValueError, RecursionError) as error:
        raise JobFileError(f"{file}: {error}") from error
    training = job["recipe"].get("training") if isinstance(job["recipe"], dict) else None
    if isinstance(training, dict) and training.get("optimiser") == "adamw":
        # "adam" is AdamW, and the only spelling that older members accept in a recipe.
        training["optimiser"] = "adam"
    return dict(job)
