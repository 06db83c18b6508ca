"""Renders a drafted job as TOML, with each decision explained in a comment."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from node.app.authoring.drafts import templates
from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.pooled import table_lines
from node.app.authoring.drafts.series import SeriesPlan
from node.app.authoring.drafts.settings import Settings
from node.app.authoring.files.schemafile import RARE_ROWS, quoted
from node.learning.spec.settings import Latest
from node.tables import PersonColumn


def job_text(
    label: Input,
    plan: SeriesPlan,
    settings: Settings,
    *,
    event: str | None,
    source: str,
    out: str,
    name: str,
    purpose: str,
    epsilon: float | None,
    persons: PersonColumn | None,
    options: str,
    protocol: int | None,
) -> str:
    """The content of the job file."""
    inputs: Sequence[Input] = plan.inputs
    privacy = templates.NOT_PRIVATE if event is None else ""
    if epsilon is not None:
        inputs = [replace(column, open=False) for column in inputs]
        privacy = _privacy(epsilon, persons)
    head = templates.HEAD.format(
        source=source,
        out=out,
        options=templates.OPTIONS.format(options=_printable(options)) if options else "",
        name=quoted(name),
        purpose=quoted(purpose),
        rounds=settings.rounds,
        patience=settings.patience,
        pooled="" if settings.protections or epsilon is not None else table_lines(label.kind, event, protocol),
        protections=settings.protections or templates.AGGREGATION + privacy,
        label=_label_lines(label, event),
        split=_split_lines(plan),
        history=_history_lines(plan),
        settings=settings.sections,
    )
    return head + "".join(f"\n{_entry(column)}" for column in inputs)


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in text)


def _split_lines(plan: SeriesPlan) -> str:
    """`group`, `time`, `horizon` and `held_out`, with the reasons for them."""
    declared = {"group": plan.declared.group, "time": plan.declared.time, "horizon": plan.declared.horizon}
    lines = [_series_line(key, value) for key, value in declared.items() if value is not None]
    match plan.held_out:
        case Latest(latest=column):
            setting, part = f"{{ latest = {quoted(column)} }}", "the latest 20% of its rows"
        case str(column):
            setting, part = quoted(column), "20% of its groups"
        case _:
            setting, part = "true", "20% of its rows"
    lines.append(templates.HELD_OUT.format(setting=setting, part=part))
    return "\n".join([*lines, *(f"# {_printable(note)}" for note in plan.notes)])


def _history_lines(plan: SeriesPlan) -> str:
    if plan.history is None:
        return ""
    lines = templates.HISTORY.format(step=_toml(plan.history.step)).splitlines()
    if plan.declared.horizon is not None:
        lines.append(_series_line("known", plan.history.known))
        lines.append(_series_line("every_step", plan.history.every_step))
    if plan.history.naive is not None:
        lines.append(_series_line("naive", plan.history.naive.model_dump()))
    for features in plan.history.features:
        lines += ["", "[[recipe.history.features]]", f"columns = {_toml(features.columns)}"]
        lines += [_series_line(key, value) for key, value in features if value and key != "columns"]
    return "\n".join(lines) + "\n\n"


def _series_line(key: str, value: Any) -> str:
    return f"{key} = {_toml(value)}    # {templates.SERIES_COMMENTS[key]}"


def _toml(value: Any) -> str:
    if isinstance(value, tuple):
        return f"[{', '.join(map(_toml, value))}]"
    if isinstance(value, dict):
        return f"{{ {', '.join(f'{key} = {_toml(part)}' for key, part in value.items())} }}"
    return quoted(value) if isinstance(value, str) else str(value).lower()


def _privacy(epsilon: float, persons: PersonColumn | None) -> str:
    """The `[privacy]` section, for persons if they have several rows."""
    warning = templates.PUBLIC_KNOWLEDGE.replace(". ", ".\n# ")
    if persons is None:
        return templates.PRIVACY.format(epsilon=repr(epsilon), warning=warning)
    return templates.PERSON_PRIVACY.format(
        epsilon=repr(epsilon),
        warning=warning,
        digits=max(5, len(str(persons.persons)) + 1),
        unit=quoted(persons.name),
        counts=f"; your data has {persons.persons:,} persons in {persons.rows:,} rows" if persons.rows else "",
    )


def _label_lines(label: Input, event: str | None) -> str:
    """The `label` setting and its comments."""
    if event is not None:
        lines = [
            f'label = {{ kind = "survival", name = {quoted(label.name)}, event = {quoted(event)} }}',
            "# `name` is the time to the event or the last follow-up; `event` is 1 if observed and 0 if censored",
        ]
    elif label.kind == "boolean":
        lines = [f"label = {quoted(label.name)}    # the column to predict (0 or 1)"]
    else:
        fields = _lines(replace(label, rare=(), open=False, transform="", remarks=()))[1:]
        if label.transform:
            fields.append(f"transform = {quoted(label.transform)}")
        lines = [f"label = {{ {', '.join(fields)} }}    # the column to predict"]
    if label.rare:
        lines.append(f"# rare classes (fewer than {RARE_ROWS} rows): {', '.join(map(quoted, label.rare))}")
        lines.append("# Add them to the categories, or remove their rows.")
    return "\n".join([*lines, *(f"# {remark}" for remark in label.remarks)])


def _entry(column: Input) -> str:
    """The column's TOML, commented out if it is excluded."""
    lines = _lines(column) if column.kind else []
    if column.is_taken:
        return "\n".join(lines) + "\n"
    head = f"Excluded {quoted(column.name)}: {column.why_not}."
    more = " To include it, uncomment:" if lines else ""
    return "\n".join(f"# {line}" for line in [head + more, *lines]) + "\n"


def _lines(column: Input) -> list[str]:
    lines = ["[[recipe.columns]]", f"kind = {quoted(column.kind)}", f"name = {quoted(column.name)}"]
    if column.unit:
        lines.append(f"unit = {quoted(column.unit)}")
    if column.categories or column.open:
        lines.append(f"categories = [{', '.join(map(quoted, column.categories))}]")
    if column.open:
        lines.append("open = true    # participants add their own categories, and share the names with each other")
    if column.rare:
        rare = ", ".join(map(quoted, column.rare))
        lines.append(f"# rare categories (fewer than {RARE_ROWS} rows): {rare}")
    if column.rare and not column.open:
        lines.append(
            "# Add those that are not sensitive. A member cannot take part if most of its values are unlisted."
        )
    if column.checkbox:
        lines += ["checkbox = true    # remove it if an empty cell means unknown", "indicate_missing = false"]
    if column.parts:
        lines.append(f"parts = [{', '.join(map(quoted, column.parts))}]")
    if column.zone:
        lines.append(f"zone = {quoted(column.zone)}")
    if column.missing:
        lines.append(f"missing = [{', '.join(map(quoted, column.missing))}]")
    if column.transform:
        lines.append(f"transform = {quoted(column.transform)}    # the values are heavily skewed")
    if column.range:
        lines.append(f"range = [{', '.join(column.range)}]")
    return [*lines, *(f"# {remark}" for remark in column.remarks)]
