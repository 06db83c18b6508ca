"""Decides what a drafted job holds out, which columns it may use, and whether it has history features."""

import math
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from node.app.authoring.drafts.columns import Input, with_range, within_column_limit
from node.app.authoring.drafts.errors import JobDraftError
from node.app.authoring.drafts.series.features import choose_features
from node.app.authoring.drafts.series.log import MONTH_S, Cadence, Log, SeriesOptions
from node.app.authoring.drafts.series.naive import parse_rule
from node.app.text.units import counted
from node.base.messages import Message
from node.learning.data.dates import DAY_S
from node.learning.data.parsing import format_names
from node.learning.data.structure import Structure
from node.learning.spec.history import INPUTS_MAX, History, Naive
from node.learning.spec.history_text import describe_rule
from node.learning.spec.settings import Latest
from node.learning.spec.spans import kind_of, length_of

FEW_GROUPS: Final = 15
LABEL_FEATURES_MAX: Final = 28
"""The places among a model's inputs that a forecast keeps for the label's history."""
CYCLES_S: Final = {"hour": DAY_S, "weekday": 7 * DAY_S, "month": 12 * MONTH_S}
"""After how long each part of a date repeats."""
_IS_GROUP: Final = Message.of("it identifies the groups, and the model must work for new ones")
_PRIVATE_WITHOUT_RULE: Final = (
    "a private draft cannot choose a naive rule from the rows, so the model predicts the label itself. It is usually "
    "more accurate if it corrects one: draft again with options such as --naive seasonal=7d --smallest-unit 1"
)


@dataclass(frozen=True, slots=True)
class SeriesPlan:
    """The part of a drafted job that depends on the table's groups and times."""

    inputs: tuple[Input, ...]
    held_out: bool | str | Latest = True
    notes: tuple[str, ...] = ()
    """What was decided, and how to change it."""
    declared: SeriesOptions = field(default_factory=SeriesOptions)
    """The recipe's `group`, `time` and `horizon`."""
    history: History | None = None
    limit_notes: tuple[str, ...] = ()
    """What the draft gives up to stay within the limits of a recipe."""


def plan_series(log: Log, label: Input, inputs: Sequence[Input], *, is_private: bool, unit: str | None) -> SeriesPlan:
    """Plan a job. `unit` is that of a private one. Raises `JobDraftError` if it cannot forecast as requested."""
    if log.detected is not None:
        return _detected(log.detected, inputs, is_private=is_private, unit=unit)
    options = log.options
    plan = SeriesPlan(_without_group(inputs, options.group), declared=options)
    if not is_private:
        plan = _with_split(plan, log)
    if options.time is None:
        return plan
    if is_private and options.group is None:
        reason = "a private job needs --group as its privacy unit, because one row affects the features of others"
        return _without_history(plan, reason)
    if log.cadence is None:
        return _without_history(plan, log.why_no_cadence)
    naive = _naive(log, label, is_private=is_private)
    minimum = _minimum(log, label, is_private=is_private)
    if not is_private:
        if log.repeats:
            plan = _noted(plan, "some rows repeat the time and the label of another, so the history counts them once")
        return _with_history(plan, label, log.cadence, log.varying, naive, minimum)
    if naive is None and options.horizon is not None and label.kind == "numeric":
        plan = _noted(plan, _PRIVATE_WITHOUT_RULE)
    # Apart from the step, the published features must not depend on the rows.
    plan = _noted(plan, f"the step, {log.cadence.step}, is published without noise, so it must be public knowledge")
    names = [column.name for column in inputs]
    return _with_history(plan, label, Cadence(log.cadence.step, True, math.inf), names, naive, minimum)


def _naive(log: Log, label: Input, *, is_private: bool) -> Naive | None:
    """The rule of the options, completed from the rows unless the job is private. Raises `JobDraftError`."""
    options = log.options
    given = {} if options.naive is None else dict(parse_rule(options.naive))
    if options.smallest_unit is not None:
        given["smallest_unit"] = float(options.smallest_unit)
    if label.kind != "numeric" and given:
        raise JobDraftError(f"--naive and --smallest-unit need a numeric label, but {label.name} has classes")
    if label.kind != "numeric" or log.naive is None or (is_private and not given):
        return None
    if is_private and given.keys() != Naive.model_fields.keys():
        raise JobDraftError("a private draft takes nothing from the rows, so give both --naive and --smallest-unit")
    naive = Naive.model_validate(dict(log.naive) | given)
    assert log.cadence is not None, "the rule was chosen for it"
    step = log.cadence.step
    if naive.span is not None and (kind_of(naive.span) != kind_of(step) or length_of(naive.span) < length_of(step)):
        raise JobDraftError(f"--naive {options.naive} does not fit the step, {step}; use a multiple of the step")
    return naive


def _minimum(log: Log, label: Input, *, is_private: bool) -> int | None:
    """0 for a forecast of an amount. A private draft goes only by the range that it publishes anyway."""
    if log.options.horizon is None or label.kind != "numeric":
        return None
    if is_private:
        published = with_range(label).range
        return 0 if published is not None and float(published[0]) == 0 else None
    return 0 if log.is_amount else None


def _noted(plan: SeriesPlan, *notes: str) -> SeriesPlan:
    return replace(plan, notes=(*plan.notes, *notes))


def _detail(text: str) -> str:
    """A note that only describes the draft, whose file has it as a comment."""
    return Message.finding("history-drafted", "{description}", description=text)


def _detected(structure: Structure, inputs: Sequence[Input], *, is_private: bool, unit: str | None) -> SeriesPlan:
    if unit is not None:
        return SeriesPlan(tuple(inputs))
    held_out = structure.held_out
    if isinstance(held_out, str):
        # The entry stays as a comment, in case the guess is wrong.
        inputs = [replace(one, why_not=_IS_GROUP) if one.name == held_out else one for one in inputs]
        part = Message.of("whole groups, by {held_out}", held_out=held_out)
    elif is_private:
        note = Message.of(
            "{evidence}, but a private job cannot split by time. Test its model on later rows",
            evidence=structure.evidence,
        )
        return SeriesPlan(tuple(inputs), notes=(note,))
    else:
        part = Message.of("the latest rows")
    words = ["--time", structure.time]
    if structure.group is not None:
        words = ["--group", structure.group, *words]
    notes = (
        Message.finding(
            "log-split",
            "{evidence}, so the job holds out {part}. If the rows are independent, set held_out = true",
            evidence=structure.evidence,
            part=part,
        ),
        _detail(f"for history features, draft again with {shlex.join(words)}. To forecast, also add --horizon"),
    )
    return SeriesPlan(tuple(inputs), held_out, notes)


def _without_group(inputs: Sequence[Input], group: str | None) -> tuple[Input, ...]:
    return tuple(Input(column.name, why_not=_IS_GROUP) if column.name == group else column for column in inputs)


def _with_split(plan: SeriesPlan, log: Log) -> SeriesPlan:
    options = log.options
    if options.time is not None and (options.horizon is not None or options.group is None):
        return replace(plan, held_out=Latest.model_construct(latest=options.time))
    if log.groups is not None and log.groups < FEW_GROUPS:
        plan = _noted(
            plan,
            f"{options.group} has few values ({log.groups}), so your score will be uncertain. If the model is only "
            'for these groups, set held_out = { latest = "TIME_COLUMN" }',
        )
    return replace(plan, held_out=options.group or True)


def _without_history(plan: SeriesPlan, reason: str) -> SeriesPlan:
    if plan.declared.horizon is not None:
        raise JobDraftError(f"cannot draft a forecast: {reason}")
    return _noted(plan, f"the job has no history features: {reason}")


def _with_history(
    plan: SeriesPlan, label: Input, cadence: Cadence, varying: Sequence[str], naive: Naive | None, minimum: int | None
) -> SeriesPlan:
    options = plan.declared
    inputs = tuple(_time_input(one, cadence, plan) if one.name == options.time else one for one in plan.inputs)
    inputs = _with_some_input(inputs, options)
    if options.horizon is not None:
        inputs = within_column_limit(inputs, INPUTS_MAX - LABEL_FEATURES_MAX, options.needed)
    taken = {column.name: column for column in inputs if column.is_taken}
    measured = _measured(inputs, options)
    sources = [name for name in varying if name in measured and taken[name].kind == "numeric"]
    features = choose_features(label, sources, cadence, options.horizon, columns=len(taken))
    plan = replace(plan, inputs=inputs)
    if not features:
        reason = "it has too many columns" if sources else "no numeric input changes over time"
        return _without_history(plan, reason)
    known = tuple(name for name in taken if name in options.known and name != options.time)
    is_forecast = options.horizon is not None
    history = History(
        step=cadence.step,
        known=known,
        features=tuple(features),
        every_step=is_forecast,
        naive=naive,
        fallback=naive is not None,
        minimum=minimum,
    )
    if namesakes := taken.keys() & {feature.name for feature in history.derived(label.name)}:
        reason = "a history feature of this name replaces it"
        inputs = tuple(Input(one.name, why_not=reason) if one.name in namesakes else one for one in inputs)
        return _with_history(replace(plan, inputs=inputs), label, cadence, varying, naive, minimum)
    if options.horizon is not None and measured:
        plan = _noted(
            plan,
            _detail(
                f"the forecast sees {format_names(measured)} only up to the time when it is made. If a column is known "
                "in advance, such as a holiday, draft again with --known COLUMN"
            ),
        )
    plan = _noted(replace(plan, history=history), _detail(_summary(history, label, sources)))
    if naive is not None:
        plan = _noted(plan, _detail(f"the model corrects a naive forecast: the {describe_rule(naive)}"))
    if options.horizon is None:
        return plan
    return _noted(
        plan,
        _detail(
            f"the forecast uses earlier values of {label.name}. If they are known only later, like a remaining life or "
            '"fails within 30 days", they reveal the future and inflate the score. Then draft again without --horizon'
        ),
    )


def _summary(history: History, label: Input, sources: Sequence[str]) -> str:
    derived = list(history.derived(label.name))
    summary = f"the step is {history.step}, and [recipe.history] adds {counted(len(derived), 'feature')}"
    if skipped := set(sources) - {feature.source for feature in derived}:
        summary += f". To limit the model's size, it leaves out {counted(len(skipped), 'column')}"
    return summary


def _measured(inputs: Sequence[Input], options: SeriesOptions) -> list[str]:
    return [column.name for column in inputs if column.is_taken and column.name not in (options.time, *options.known)]


def _time_input(column: Input, cadence: Cadence, plan: SeriesPlan) -> Input:
    """Keep only what will recur in the rows that the model is used on."""
    if column.kind != "date":
        if plan.declared.group is not None and plan.declared.horizon is None:
            return column  # The age of a machine.
        return replace(column, why_not="later rows have values that the model never saw")
    step_s = length_of(cadence.step) * (MONTH_S if kind_of(cadence.step) == "months" else 1)
    parts = tuple(part for part in column.parts if step_s < CYCLES_S[part] <= step_s * cadence.steps / 2)
    # The column stays in any case, because it records the time zone.
    return replace(column, parts=parts or column.parts[-1:])


def _with_some_input(inputs: tuple[Input, ...], options: SeriesOptions) -> tuple[Input, ...]:
    """A recipe needs a column, so a bare series keeps its counter."""
    if any(column.is_taken for column in inputs):
        return inputs
    return tuple(replace(one, why_not="") if one.name == options.time and one.kind else one for one in inputs)
