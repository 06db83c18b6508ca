"""Shortens a drafted job until the ledger accepts its recipe, and says what that costs.

The least harmful step comes first: open columns list fewer categories, which the members add again. Then `typical`
goes, and last the columns for which there is still no room.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import Final

from node.app.authoring.drafts.columns import TOO_MANY, Input, most_common, within_column_limit
from node.app.authoring.drafts.errors import JobDraftError
from node.app.authoring.drafts.series import SeriesPlan
from node.app.authoring.drafts.text import column_fields
from node.app.text.member_lists import some_of
from node.base.messages import Message
from node.learning.spec.fields import TEXT_LENGTH_MAX
from node.learning.spec.recipe import COLUMNS_MAX, canonical_json
from node.ledger.contracts.training.types import RECIPE_BYTES_MAX

DRAFTED_BYTES_MAX: Final = RECIPE_BYTES_MAX - 2 * 1024
"""Limit on the label, the columns and the history. The rest is for the settings, and for what a continuation adds."""
LISTED_STEPS: Final = (128, 64, 32, 16, 8)
"""The numbers of categories to which an open column is shortened in turn."""
_NO_ROOM: Final = Message.of("the recipe is full; shorter names make room for more columns")


def require_short_names(*names: str | None) -> None:
    """Raise `JobDraftError` if a recipe cannot name a column that the job needs."""
    for name in filter(None, names):
        if len(name) > TEXT_LENGTH_MAX:
            template = "the name of column {column} has {count:,} characters, and the limit is {limit}; rename it"
            raise JobDraftError(Message.of(template, column=repr(name[:40]), count=len(name), limit=TEXT_LENGTH_MAX))


def fitted_plan(
    label: Input, inputs: Sequence[Input], needed: Collection[str], plan_of: Callable[[Sequence[Input]], SeriesPlan]
) -> SeriesPlan:
    """The plan for these inputs, or for as much of them as fits. Raises `JobDraftError`.

    `plan_of` gives the inputs as they will be published. The `needed` ones get their places first.
    """
    if (label_bytes := _bytes_of(label)) > DRAFTED_BYTES_MAX:
        template = "the classes of {column} take {size:,} bytes, and the limit is {limit:,}; give them shorter names"
        raise JobDraftError(Message.of(template, column=label.name, size=label_bytes, limit=DRAFTED_BYTES_MAX))
    whole = within_column_limit(plan_of(inputs).inputs, COLUMNS_MAX, needed)
    room = DRAFTED_BYTES_MAX - label_bytes
    reserved = 0
    while True:
        plan = plan_of(_shortened(whole, room - reserved, needed))
        history_bytes = 0 if plan.history is None else len(canonical_json(plan.history.model_dump()))
        if not any(column.is_taken for column in plan.inputs) and any(column.is_taken for column in whole):
            raise JobDraftError(Message.of("no input fits into the recipe; use shorter names and fewer categories"))
        if _total_bytes(plan.inputs) + history_bytes <= room:
            return replace(plan, limit_notes=tuple(_notes(whole, plan.inputs)))
        # Fewer columns can mean more history features, so this may take several turns.
        reserved = max(history_bytes, reserved + 256)


def _shortened(inputs: Sequence[Input], room: int, needed: Collection[str]) -> Sequence[Input]:
    for listed in LISTED_STEPS:
        if _total_bytes(inputs) <= room:
            return inputs
        inputs = [most_common(one, listed) if len(one.categories) > listed else one for one in inputs]
    if _total_bytes(inputs) <= room:
        return inputs
    inputs = [replace(column, typical=None) for column in inputs]
    excluded = set()
    for column in sorted((one for one in inputs if one.is_taken), key=lambda one: one.name not in needed):
        if (size := _bytes_of(column)) <= room:
            room -= size
        else:
            excluded.add(column.name)
    return [replace(column, why_not=_NO_ROOM) if column.name in excluded else column for column in inputs]


def _notes(whole: Sequence[Input], fitted: Sequence[Input]) -> Iterator[str]:
    taken = [(before, after) for before, after in zip(whole, fitted, strict=True) if after.is_taken]
    if names := [after.name for before, after in taken if len(after.categories) < len(before.categories)]:
        template = "to fit the recipe, the draft lists only the most common categories of {columns}"
        yield Message.finding("draft-fewer-categories", template, columns=some_of(names))
    if names := [after.name for before, after in taken if before.typical and not after.typical]:
        template = "the recipe has no room for `typical`, so approvals will not notice another unit in {columns}"
        yield Message.finding("draft-without-typical", template, columns=some_of(names))
    for reason in (TOO_MANY, _NO_ROOM):
        if names := [column.name for column in fitted if column.why_not == reason]:
            template = "left out {columns}: {reason}"
            yield Message.finding("draft-over-limit", template, columns=some_of(names), reason=reason)


def _total_bytes(inputs: Sequence[Input]) -> int:
    return sum(_bytes_of(column) for column in inputs if column.is_taken)


def _bytes_of(column: Input) -> int:
    return len(canonical_json(column_fields(column))) + len(",")
