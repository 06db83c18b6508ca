"""Writes a model card with its embedded proofs, and verifies a card and the model file that it describes."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from node.app.documents.modelcard import trees
from node.app.documents.modelcard.forest_summary import ForestSummary, read_forest_summary, summarize_forest
from node.app.documents.modelcard.lineage import Lineage, claims_parent, find_earlier_jobs, read_lineage
from node.app.documents.modelcard.loops import Loop, loop_of
from node.app.documents.modelcard.own_results import OwnResults, read_own_results
from node.app.documents.modelcard.page import render
from node.app.documents.modelcard.terms import claims_unit, guarantee, history_names, recipe_in, recipe_of
from node.app.documents.proven_page import FILE_BYTES_MAX, PROOF_BYTES_MAX, PageKind, pack
from node.base import crypto
from node.base.buffers.mapped import read_or_map
from node.base.buffers.views import Buffer
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.ml.ports import LearnerError
from node.base.ports import ChainReader, StateReader, Verifier
from node.base.types import Digest, Genesis
from node.learning.spec.approval import has_recipe
from node.learning.spec.families import family_of
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, open_forest, open_model, optimizer_digest
from node.ledger.audit.excerpt import Excerpt, prove_query, verify_query
from node.ledger.audit.job_record import (
    JobRecord,
    read_exact_job,
    read_job,
    read_job_with_unit,
    with_optimizer,
    with_pooling,
)
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import state_keys
from node.ledger.contracts.training import store as training
from node.ledger.contracts.training.types import Proposed
from node.ledger.errors import Unprovable, Untrusted
from node.ledger.state import Readable

FORMAT: Final = 7
"""The latest format."""
PLAIN_FORMAT: Final = 2
TREES_FORMAT: Final = 3
UNIT_FORMAT: Final = 4
OPTIMIZER_FORMAT: Final = 5
POOLING_FORMAT: Final = 6
LINEAGE_FORMAT: Final = 7


class ModelCardError(ExplainedError):
    """The card cannot be written or verified; the message says why."""


CARD: Final = PageKind("lepton-model-card", "model card", "card", FORMAT, ModelCardError)


@dataclass(frozen=True, slots=True)
class Embedded:
    """The data from which a card is rendered."""

    job: Digest
    excerpt: Excerpt
    own_results: bytes
    """`OwnResults` as JSON, or empty."""


@dataclass(frozen=True, slots=True)
class EmbeddedTrees(Embedded):
    """The data from which a tree job's card is rendered."""

    forest: bytes
    """`ForestSummary` as JSON, or empty."""


@dataclass(frozen=True, slots=True)
class EmbeddedLineage(EmbeddedTrees):
    """The data from which a continued job's card is rendered. Its `forest` is empty unless it trained trees."""

    earlier: tuple[Digest, ...]
    """The jobs that it continues, the nearest first."""


@dataclass(frozen=True, slots=True)
class VerifiedCard:
    """What a valid card proves. Digests and ids are hexadecimal."""

    network: str
    chain: str
    job: str
    name: str
    purpose: str
    state: str
    """`done` or `failed`."""
    participants: tuple[str, ...]
    confirmed_by: tuple[str, ...]
    """The participants that reported the model's digest. The network's other members never see the model."""
    model: str
    """The SHA-256 of the job's result."""
    model_round: int
    model_checked: bool
    """Whether a model file was given and verified."""
    height: int
    time_ms: int
    signed_by: tuple[str, ...]
    has_unverified_results: bool
    """Whether the card has a section with one member's own results, which nothing proves."""
    warnings: tuple[str, ...] = ()
    """What a valid card of an earlier format states wrongly."""
    is_trees: bool = False
    """Whether the job trained trees. `model_round` then counts its sums."""
    has_unverified_trees: bool = False
    """Whether the card has losses and feature importances, but no model file was given to check them against."""
    privacy_unit: str | None = None
    """The column that identifies the persons whom the job's ε protects, or `group_ids`. None for other jobs."""


def read_record(ledger: Readable, job: Digest, version: int = FORMAT) -> JobRecord:
    """The records that a card of this format shows. Raises `Unprovable` unless the job has ended and has a model."""
    proposed = View(ledger, training.CONTRACT).load(Proposed, state_keys.proposed_key(job))
    recipe = {} if proposed is None else recipe_in(proposed)
    if proposed is not None and JobSpec.of(proposed).is_evaluation:
        raise Unprovable(f"job {job.hex()[:16]} is an evaluation, which has no model of its own")
    if family_of(recipe).is_exact:
        return read_exact_job(ledger, job)
    record = (read_job_with_unit if version >= UNIT_FORMAT and claims_unit(recipe) else read_job)(ledger, job)
    if version >= POOLING_FORMAT:
        record = with_pooling(ledger, record)
    return with_optimizer(ledger, record) if version >= OPTIMIZER_FORMAT else record


def write_card(
    genesis: Genesis,
    state: StateReader,
    chain: ChainReader,
    job: Digest,
    own: OwnResults | None = None,
    verify: Verifier = crypto.verify,
    model: Path | None = None,
) -> str:
    """Return the card of a job's result as HTML. Raises `ModelCardError`, `LedgerError`, `OSError`.

    A tree job's card shows the losses and feature importances in its `model` file, if that is given.
    """
    record = read_record(state, job)
    version = None if record.server_optimizer is None else OPTIMIZER_FORMAT
    if record.pooled_metrics:
        version = POOLING_FORMAT
    earlier = find_earlier_jobs(state, record)
    if earlier or claims_parent(recipe_of(record)):
        version = LINEAGE_FORMAT
    excerpt = prove_query(state, chain, lambda ledger: _read_proven(ledger, job, version, earlier))
    embedded = Embedded(job, excerpt, b"" if own is None else own.model_dump_json().encode())
    summary = b""
    if _has_trees(record):
        if model is not None:
            summary = _summary_of(_check_model(model, record)).model_dump_json().encode()
        embedded = EmbeddedTrees(job, excerpt, embedded.own_results, summary)
    elif training.is_exact(View(state, training.CONTRACT), job):
        raise ModelCardError(f"{job.hex()[:16]} trained no model; to save a query's result, run: lepton stats show")
    if version == LINEAGE_FORMAT:
        embedded = EmbeddedLineage(job, excerpt, embedded.own_results, summary, earlier)
    encoded = encode(embedded)
    *_, page = _render(genesis, embedded, pack(encoded), version, verify)
    if len(encoded) > PROOF_BYTES_MAX or len(page.encode()) > FILE_BYTES_MAX:
        raise ModelCardError(f"the job has too many rounds for a model card: its proofs take {len(encoded) >> 20} MiB")
    return page


def verify_card(
    path: Path, genesis: Genesis, model: Path | None = None, verify: Verifier = crypto.verify
) -> VerifiedCard:
    """Verify a card, and the model file if one is given. Raises `ModelCardError` or `OSError` unless:

    - the embedded proofs follow from the genesis, and cover every record of a job that has ended;
    - the page is exactly what those records render to;
    - the model file is the job's result, with the agreed preprocessing and the approved recipe;
    - the losses and feature importances on a tree job's card are those in the model file.
    """
    content = CARD.read(path)
    by_format: dict[int, type[Embedded]] = {TREES_FORMAT: EmbeddedTrees, LINEAGE_FORMAT: EmbeddedLineage}
    version, proof, embedded = CARD.unpack(path, content, Embedded, by_format)
    CARD.require_network(path, embedded.excerpt, genesis)
    certified = embedded.excerpt.path.target
    header = certified.header
    try:
        record, lineage, expected = _render(genesis, embedded, proof, version, verify)
    except (Untrusted, Unprovable) as error:
        raise ModelCardError(f"the proof in {path} is invalid: {error}. Do not trust this card") from error
    CARD.require_unchanged(path, content, expected)
    summary = _embedded_summary(embedded, record)
    warnings = _warnings(version, recipe_of(record))
    if lineage is None and claims_parent(recipe_of(record)):
        warnings += (
            "Do not rely on Protections for the whole model: the job continues an earlier one, which this card's "
            "format does not cover. Ask a member to create the card again with the current release.",
        )
    is_private = guarantee(record, recipe_of(record)) is not None if lineage is None else lineage.epsilon is not None
    if model is not None:
        file = _check_model(model, record)
        if version < OPTIMIZER_FORMAT and optimizer_digest(file) is not None:
            warnings += ("Do not rely on Aggregation under Terms: the card omits the model's server optimizer.",)
        if summary is not None and summary != _summary_of(file):
            raise ModelCardError(
                f"the losses or feature importances in {path} are not those of {model}. Do not trust this card"
            )
    terms = record.proposed.terms
    return VerifiedCard(
        network=genesis.body.name,
        chain=header.chain.hex(),
        job=record.id.hex(),
        name=terms.name,
        purpose=terms.purpose,
        state=record.job.state.name.lower(),
        participants=terms.participants,
        confirmed_by=tuple(record.confirmed_by),
        model=record.result.model.hex(),
        model_round=record.chained_sums or record.result.training_round,
        model_checked=model is not None,
        height=header.height,
        time_ms=header.time_ms,
        signed_by=tuple(signed.org for signed in certified.certificate.signatures),
        has_unverified_results=bool(embedded.own_results),
        warnings=warnings,
        is_trees=_has_trees(record),
        has_unverified_trees=summary is not None and model is None,
        privacy_unit=record.privacy_unit if is_private else None,
    )


def _warnings(version: int, recipe: Mapping[str, Any]) -> tuple[str, ...]:
    if version < TREES_FORMAT and claims_unit(recipe):
        return (
            "Do not rely on the row counts or on Differential privacy: the job's recipe has a privacy unit, which this "
            "card's format cannot describe. Ask a member to create the card again with the current release.",
        )
    loop = loop_of(recipe)
    if version > 1 or loop is Loop.LEPTON:
        return ()
    settings = "Local training" if loop in (Loop.TRAIN_FUNCTION, Loop.UNKNOWN) else "Local training and Validation"
    cause = "may have" if loop is Loop.UNKNOWN else "has"
    return (
        f"Do not rely on {settings} under Terms: the job's program {cause} its own training loop, which can ignore "
        "those settings. Ask a member to create the card again with the current release.",
    )


def _read_proven(
    ledger: Readable, job: Digest, version: int | None, earlier: Sequence[Digest]
) -> tuple[JobRecord, Lineage | None]:
    record = read_record(ledger, job, version or UNIT_FORMAT)
    return record, read_lineage(ledger, record, earlier) if version == LINEAGE_FORMAT else None


def _render(
    genesis: Genesis, embedded: Embedded, proof: str, version: int | None, verify: Verifier
) -> tuple[JobRecord, Lineage | None, str]:
    """The proven record and its page. Without a `version`, it has the one of formats 2 to 4 that describes the job."""
    earlier = embedded.earlier if isinstance(embedded, EmbeddedLineage) else ()
    _, (record, lineage) = verify_query(
        genesis, embedded.excerpt, lambda ledger: _read_proven(ledger, embedded.job, version, earlier), verify
    )
    try:
        own = read_own_results(embedded.own_results, record) if embedded.own_results else None
    except ValueError as error:
        raise ModelCardError(f"the card's section with a member's own results is invalid: {error}") from error
    if not _fits_format(record, embedded, version):
        raise ModelCardError(f"format {version} cannot describe this kind of job. Do not trust this card")
    network, certified = genesis.body.name, embedded.excerpt.path.target
    if _has_trees(record):
        summary = _embedded_summary(embedded, record)
        element = CARD.element(TREES_FORMAT if lineage is None else LINEAGE_FORMAT, proof)
        return record, lineage, trees.render(network, certified, record, summary, own, element, lineage)
    loop = Loop.LEPTON if version == 1 else loop_of(recipe_of(record))
    if version is None:
        version = PLAIN_FORMAT if record.privacy_unit is None else UNIT_FORMAT
    element = CARD.element(version, proof)
    return record, lineage, render(network, certified, record, own, element, loop, lineage)


def _fits_format(record: JobRecord, embedded: Embedded, version: int | None) -> bool:
    """Whether the job has what the format is for."""
    if isinstance(embedded, EmbeddedLineage):
        if embedded.forest and not _has_trees(record):
            return False
        return bool(embedded.earlier) or claims_parent(recipe_of(record))
    if _has_trees(record) != isinstance(embedded, EmbeddedTrees):
        return False
    if version == UNIT_FORMAT:
        return record.privacy_unit is not None
    if version == OPTIMIZER_FORMAT:
        return record.server_optimizer is not None
    if version == POOLING_FORMAT:
        return bool(record.pooled_metrics)
    return True


def _has_trees(record: JobRecord) -> bool:
    return not family_of(recipe_of(record)).has_tensors


def _embedded_summary(embedded: Embedded, record: JobRecord) -> ForestSummary | None:
    if not isinstance(embedded, EmbeddedTrees) or not embedded.forest:
        return None
    try:
        recipe = recipe_of(record)
        return read_forest_summary(embedded.forest, [*trees.column_names(recipe), *history_names(recipe)])
    except ValueError as error:
        raise ModelCardError(f"the card's section on the trees is invalid: {error}") from error


def _summary_of(file: Buffer) -> ForestSummary:
    _, forest = open_forest(file)
    assert forest is not None, "the model has the job's recipe"
    return summarize_forest(forest)


def _check_model(path: Path, record: JobRecord) -> Buffer:
    """The content of the job's model file."""
    file, result = _read_model(path), record.result
    digest = hashlib.sha256(file).digest()
    if digest != result.model:
        other = next((each.training_round for each in record.rounds if each.model == digest), None)
        if other is not None:
            raise ModelCardError(
                f"{path} is this job's model from round {other}, but the card describes round {result.training_round}"
            )
        raise ModelCardError(
            f"{path} is not the model that the participants agreed on: its SHA-256 is {digest.hex()}, not "
            f"{result.model.hex()}. It was changed, fine-tuned or exported, or is from another job"
        )
    # The ledger records only the file's digest, so colluding participants could agree on a file with another recipe.
    try:
        preprocessing, _ = open_model(file)
        is_approved = has_recipe(preprocessing, record.proposed.terms.recipe)
    except LearnerError as error:
        raise ModelCardError(f"the participants agreed on {path}, but it cannot be checked: {error}") from error
    if not is_approved or hashlib.sha256(preprocessing).digest() != record.job.preparation:
        what = "preprocessing" if is_approved else "recipe"
        raise ModelCardError(
            f"the participants agreed on {path}, but its {what} differs from the job's. Do not trust this model"
        )
    return file


def _read_model(path: Path) -> Buffer:
    if path.stat().st_size > MODEL_FILE_BYTES_MAX:
        raise ModelCardError(f"{path} is larger than {MODEL_FILE_BYTES_MAX >> 20} MiB, so it is not a model file")
    return read_or_map(path)
