"""Writes a model card with its embedded proofs, and verifies a card and the model file that it describes."""

import hashlib
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.app.formats.modelcard.loops import Loop, loop_of
from node.app.formats.modelcard.own_results import OwnResults, read_own_results
from node.app.formats.modelcard.page import render
from node.app.formats.modelcard.terms import recipe_of
from node.app.formats.proven_page import FILE_BYTES_MAX, PROOF_BYTES_MAX, PageKind, pack
from node.base import crypto
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.ports import ChainReader, StateReader, Verifier
from node.base.types import Digest, Genesis
from node.learning.spec.approval import has_recipe
from node.learning.spec.modelfile import MODEL_FILE_BYTES_MAX, open_model
from node.ledger.audit.excerpt import Excerpt, prove_query, verify_query
from node.ledger.audit.job_record import JobRecord, read_job
from node.ledger.errors import Unprovable, Untrusted
from node.ml.ports import LearnerError

FORMAT: Final = 2
"""The latest format."""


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


def write_card(
    genesis: Genesis,
    state: StateReader,
    chain: ChainReader,
    job: Digest,
    own: OwnResults | None = None,
    verify: Verifier = crypto.verify,
) -> str:
    """Return the card of a job's result as HTML. Raises `ModelCardError`, `LedgerError`."""
    excerpt = prove_query(state, chain, lambda ledger: read_job(ledger, job))
    embedded = Embedded(job, excerpt, b"" if own is None else own.model_dump_json().encode())
    encoded = encode(embedded)
    _, page = _render(genesis, embedded, pack(encoded), None, verify)
    if len(encoded) > PROOF_BYTES_MAX or len(page.encode()) > FILE_BYTES_MAX:
        raise ModelCardError(f"the job has too many rounds for a model card: its proofs take {len(encoded) >> 20} MiB")
    return page


def verify_card(
    path: Path, genesis: Genesis, model: Path | None = None, verify: Verifier = crypto.verify
) -> VerifiedCard:
    """Verify a card, and the model file if one is given. Raises `ModelCardError` or `OSError` unless:

    - the embedded proofs follow from the genesis, and cover every record of a job that has ended;
    - the page is exactly what those records render to;
    - the model file is the job's result, with the agreed preprocessing and the approved recipe.
    """
    content = CARD.read(path)
    version, proof, embedded = CARD.unpack(path, content, Embedded)
    CARD.require_network(path, embedded.excerpt, genesis)
    certified = embedded.excerpt.path.target
    header = certified.header
    try:
        record, expected = _render(genesis, embedded, proof, version, verify)
    except (Untrusted, Unprovable) as error:
        raise ModelCardError(f"the proof in {path} is invalid: {error}. Do not trust this card") from error
    CARD.require_unchanged(path, content, expected)
    if model is not None:
        _check_model(model, record)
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
        model_round=record.result.training_round,
        model_checked=model is not None,
        height=header.height,
        time_ms=header.time_ms,
        signed_by=tuple(signed.org for signed in certified.certificate.signatures),
        has_unverified_results=bool(embedded.own_results),
        warnings=_warnings(version, loop_of(recipe_of(record))),
    )


def _warnings(version: int, loop: Loop) -> tuple[str, ...]:
    if version > 1 or loop is Loop.LEPTON:
        return ()
    settings = "Local training" if loop in (Loop.TRAIN_FUNCTION, Loop.UNKNOWN) else "Local training and Validation"
    cause = "may have" if loop is Loop.UNKNOWN else "has"
    return (
        f"Do not rely on {settings} under Terms: the job's program {cause} its own training loop, which can ignore "
        "those settings. Ask a member to create the card again with the current release.",
    )


def _render(
    genesis: Genesis, embedded: Embedded, proof: str, version: int | None, verify: Verifier
) -> tuple[JobRecord, str]:
    """The proven record and its page. Without a `version`, it has the earliest format that describes the job."""
    _, record = verify_query(genesis, embedded.excerpt, lambda ledger: read_job(ledger, embedded.job), verify)
    try:
        own = read_own_results(embedded.own_results, record) if embedded.own_results else None
    except ValueError as error:
        raise ModelCardError(f"the card's section with a member's own results is invalid: {error}") from error
    loop = Loop.LEPTON if version == 1 else loop_of(recipe_of(record))
    version = version or (1 if loop is Loop.LEPTON else 2)
    element = CARD.element(version, proof)
    return record, render(genesis.body.name, embedded.excerpt.path.target, record, own, element, loop)


def _check_model(path: Path, record: JobRecord) -> None:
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


def _read_model(path: Path) -> bytes:
    with path.open("rb") as file:
        content = file.read(MODEL_FILE_BYTES_MAX + 1)
    if len(content) > MODEL_FILE_BYTES_MAX:
        raise ModelCardError(f"{path} is larger than {MODEL_FILE_BYTES_MAX >> 20} MiB, so it is not a model file")
    return content
