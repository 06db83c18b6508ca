"""A job's proposal, and the transaction that each protocol version needs for it."""

from dataclasses import dataclass, replace
from typing import Final

from node.app.authoring.files import protection_tables as tables
from node.app.authoring.files.about_table import why_not_proposed
from node.app.authoring.files.job_forms import form_of
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.learning.spec.job import JobSpec
from node.learning.spec.size import require_size
from node.ledger.contracts.privacy import UNITS_SINCE
from node.ledger.contracts.training import (
    AGGREGATION_SINCE,
    EARLY_START_SINCE,
    LEAF_VALUES_MAX,
    PROPOSE_JOB_SINCE,
    Aggregation,
    EarlyStartTerms,
    JobOptions,
    JobTerms,
    LeafHash,
    ProposeJob,
    aggregation_terms,
    named_terms,
)
from node.ledger.contracts.training.aggregation import ROTATION_SINCE, SERVER_OPTIMIZER_SINCE, SIXTEEN_BITS_SINCE
from node.ledger.contracts.training.exact import exact_options
from node.ledger.contracts.training.exact_types import CHAINED_SINCE, EXACT_SINCE
from node.ledger.contracts.training.options import RATIOS_SINCE
from node.ledger.protocol import LATEST

_LEGACY_TERMS: Final = ("aggregation", "holds_out", "leaf_values_max", "patience", "privacy_cost", "start_with")
"""The terms that the methods before `propose-job` can carry."""


class JobFileError(ExplainedError):
    """The job file is invalid."""


@dataclass(frozen=True, slots=True)
class JobProposal:
    """Everything that a proposal puts on the ledger."""

    terms: JobTerms
    options: JobOptions
    """`call` sets those that follow from the recipe, and the size and hash of the leaves."""
    notes: tuple[str, ...] = ()
    """Explanations for the proposer, such as why the job has no masks."""
    large_model_bits: int | None = None
    """The width that replaces the aggregation's if the model is large. A program's size is known only later."""

    @property
    def aggregation(self) -> Aggregation:
        """The aggregation terms."""
        return self.options.aggregation

    def bits_for(self, values: int, protocol: int = LATEST) -> int:
        """The width of the job's updates, if its model has this many values."""
        if self.large_model_bits is not None and values > tables.FULL_WIDTH_VALUES_MAX and protocol >= ROTATION_SINCE:
            return self.large_model_bits
        return self.aggregation.bits

    def call(self, protocol: int, *, may_chain: bool = True) -> tuple[str, bytes]:
        """The method and payload for a network at this protocol version. Raises `JobFileError`, `LearnerError`.

        Trees chain their sums where the protocol and `may_chain` allow it. That doesn't change the model.
        """
        # Imported lazily: it loads NumPy.
        from node.learning.spec.preprocessing import declared_length

        recipe = JobSpec.parse(self.terms.recipe).recipe
        values = declared_length(recipe)
        require_size(values, protocol)
        aggregation = replace(self.aggregation, bits=self.bits_for(values, protocol))
        if problem := form_of(recipe.family).why_too_new(recipe, protocol):
            raise JobFileError(problem)
        if refusal := why_not_proposed(self.options.about, protocol):
            raise JobFileError(refusal)
        if self.options.server_optimizer is not None and protocol < SERVER_OPTIMIZER_SINCE:
            raise JobFileError("a server optimizer needs protocol version 4; to adopt it, run: lepton network upgrade")
        if aggregation.bits == 16 and protocol < SIXTEEN_BITS_SINCE:
            raise JobFileError("bits = 16 needs protocol version 4; to adopt it, run: lepton network upgrade")
        if aggregation.bits == 12 and protocol < ROTATION_SINCE:
            raise JobFileError("bits = 12 needs protocol version 7; to adopt it, run: lepton network upgrade")
        if recipe.family.is_exact:
            if protocol < EXACT_SINCE:
                problem = f"{recipe.family.name} need protocol version {EXACT_SINCE}"
                raise JobFileError(f"{problem}; to adopt it, run: lepton network upgrade")
            exact = replace(exact_options(self.terms.minimum), about=self.options.about)
            chained = may_chain and recipe.family.sums_histograms and protocol >= CHAINED_SINCE
            exact = replace(exact, leaf_hash=LeafHash.BLAKE3, leaf_values_max=LEAF_VALUES_MAX, chained=chained)
            return "propose-job", encode(ProposeJob(self.terms, named_terms(exact)))
        if recipe.privacy_unit is not None and protocol < UNITS_SINCE:
            raise JobFileError(
                f"[privacy] unit needs protocol version {UNITS_SINCE}, but the network has {protocol}; to adopt it, "
                "run: lepton network upgrade"
            )
        if aggregation.bits == Aggregation().bits and not aggregation.secure:
            # Unmasked values fit into 24 bits, so the precision is the same.
            aggregation = replace(aggregation, bits=24)
        options = replace(
            self.options,
            aggregation=aggregation,
            holds_out=bool(recipe.held_out),
            leaf_hash=LeafHash.BLAKE3 if protocol >= PROPOSE_JOB_SINCE else LeafHash.SHA256,
            leaf_values_max=LEAF_VALUES_MAX,
            privacy_cost=None if recipe.privacy is None else recipe.privacy.cost,
            privacy_unit=recipe.privacy_unit,
            sums_ratios=bool(self.options.pooled_metrics) and protocol >= RATIOS_SINCE,
            rotates=aggregation.has_scales and protocol >= ROTATION_SINCE,
        )
        named = named_terms(options)
        if protocol >= PROPOSE_JOB_SINCE:
            return "propose-job", encode(ProposeJob(self.terms, named))
        if newer := [term.name for term in named if term.name not in _LEGACY_TERMS]:
            raise JobFileError(f"{newer[0]} needs a newer protocol version; to adopt it, run: lepton network upgrade")
        proposal = aggregation_terms(self.terms, options)
        if options.start_with is not None:
            if protocol < EARLY_START_SINCE:
                raise JobFileError(f"start_with {tables.UPGRADE}")
            return "propose-with-early-start", encode(EarlyStartTerms(proposal, options.start_with))
        if protocol >= AGGREGATION_SINCE:
            return "propose-with-aggregation", encode(proposal)
        if recipe.privacy is None and self.aggregation == Aggregation():
            return "propose-with-leaves", encode(proposal.proposal)
        feature = "[privacy]" if recipe.privacy else "secure = true" if aggregation.secure else "[aggregation]"
        raise JobFileError(f"{feature} {tables.UPGRADE}")
