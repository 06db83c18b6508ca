"""Finds why the running script may not score a finished model as it was trained."""

from collections.abc import Iterator

from node.base.messages import Message
from node.learning.program.loader import format_names
from node.learning.script.layout import Layout
from node.learning.script.program import site
from node.learning.spec.class_lists import class_findings
from node.learning.spec.shared_tables import untrained_layers_findings


def scoring_findings(source: str) -> Iterator[str]:
    """The findings for the script in this program, once it has loaded its data."""
    layout = Layout.in_source(source)
    yield from class_findings(site.class_difference)
    if not site.local:
        yield from untrained_layers_findings(layout.excluded)
    if foreign := site.foreign_tables():
        template = (
            "this member has trained {names} on other data. Its rows may be other persons here, so it is untrained, "
            "and the score would not be the trained model's. Evaluate on the data that the job has used"
        )
        yield Message.finding("excluded-layers-untrained", template, names=format_names(foreign))
    if site.keeps_modules and not site.kept:
        template = (
            "the modules in the script's `keep` are untrained here. If `evaluate` uses them, the score would not be "
            "the trained model's"
        )
        yield Message.finding("kept-modules-untrained", template)
    elif site.keeps_modules:
        template = (
            "the modules in the script's `keep` are those of this member's last round, which may be later than the "
            "model's"
        )
        yield Message.finding("kept-modules-unmatched", template)
    if site.untrained:
        template = (
            "the model file lacks {names}, which `evaluate` uses. If training changes that, the score would not be the "
            "trained model's"
        )
        yield Message.finding("state-not-in-file", template, names=format_names(site.untrained))
    buffers = [name for name in layout.unaveraged if name not in layout.from_sums]
    names = [name for name in buffers if not name.endswith("num_batches_tracked")]
    if names and not site.local:
        template = "the model file lacks the buffers {names}, so they have the values that the script gives them"
        yield Message.finding("buffers-not-in-file", template, names=format_names(names))
