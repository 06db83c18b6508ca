"""A job's proposal, and its transaction."""

from dataclasses import dataclass, replace

from node.app.authoring.files import protection_tables as tables
from node.app.authoring.files.about_table import why_not_proposed
from node.app.authoring.files.forecast_job import why_series_too_new
from node.app.authoring.files.recipe_size import why_size_too_new
from node.app.authoring.files.typical_values import why_typical_too_new
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import Recipe
from node.learning.spec.size import require_size
from node.learning.spec.time_limit import why_time_limit_too_new
from node.ledger.contracts.training import (
    LEAF_VALUES_MAX,
    MEASURES_SINCE,
    Aggregation,
    JobOptions,
    JobTerms,
    LeafHash,
    ProposeJob,
    named_terms,
)
from node.ledger.contracts.training.exact import exact_options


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

    def bits_for(self, values: int) -> int:
        """The width of the job's updates, if its model has this many values."""
        if self.large_model_bits is not None and values > tables.FULL_WIDTH_VALUES_MAX:
            return self.large_model_bits
        return self.aggregation.bits

    def for_protocol(self, protocol: int) -> JobProposal:
        """The proposal with the width that a network at this protocol version can compute."""
        if protocol >= MEASURES_SINCE:
            return self
        if not self.aggregation.has_scales:
            return replace(self, large_model_bits=None)
        note = Message.of(
            "The network has protocol version {protocol}, so this secure job sends 32 bits instead of {bits}. To "
            "avoid that, run `{lepton network upgrade}` and propose the job again.",
            protocol=protocol,
            bits=self.aggregation.bits,
        )
        options = replace(self.options, aggregation=replace(self.aggregation, bits=32))
        return JobProposal(self.terms, options, (*self.notes, note))

    def call(self, protocol: int, *, may_chain: bool = True) -> tuple[str, bytes]:
        """The method and payload for a network at this protocol version. Raises `JobFileError`, `LearnerError`.

        Trees chain their sums unless `may_chain` is false. That doesn't change the model.
        """
        # Imported lazily: it loads NumPy.
        from node.learning.spec.preprocessing import declared_length

        recipe = JobSpec.parse(self.terms.recipe).recipe
        values = declared_length(recipe)
        require_size(values)
        aggregation = replace(self.aggregation, bits=self.for_protocol(protocol).bits_for(values))
        if problem := why_recipe_too_new(recipe, protocol):
            raise JobFileError(problem)
        if refusal := why_not_proposed(self.options.about):
            raise JobFileError(refusal)
        if recipe.family.is_exact:
            exact = replace(exact_options(self.terms.minimum), about=self.options.about)
            chained = may_chain and recipe.family.sums_histograms
            exact = replace(exact, leaf_hash=LeafHash.BLAKE3, leaf_values_max=LEAF_VALUES_MAX, chained=chained)
            return "propose-job", encode(ProposeJob(self.terms, named_terms(exact)))
        if aggregation.bits == Aggregation().bits and not aggregation.secure:
            # Unmasked values fit into 24 bits, so the precision is the same.
            aggregation = replace(aggregation, bits=24)
        options = replace(
            self.options,
            aggregation=aggregation,
            holds_out=bool(recipe.held_out),
            leaf_hash=LeafHash.BLAKE3,
            leaf_values_max=LEAF_VALUES_MAX,
            privacy_cost=None if recipe.privacy is None else recipe.privacy.cost,
            privacy_unit=recipe.privacy_unit,
            sums_ratios=bool(self.options.pooled_metrics),
            rotates=aggregation.has_scales,
            measures=aggregation.has_scales,
        )
        return "propose-job", encode(ProposeJob(self.terms, named_terms(options)))


def why_recipe_too_new(recipe: Recipe, protocol: int) -> str:
    """Why a network at this protocol version cannot run the recipe; otherwise empty."""
    for check in (why_series_too_new, why_typical_too_new, why_time_limit_too_new, why_size_too_new):
        if problem := check(recipe, protocol):
            return problem
    return ""
