"""Renders a drafted job as TOML, with each decision explained in a comment."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from node.app.authoring.drafts import templates
from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.pooled import table_lines
from node.app.authoring.drafts.series import SeriesPlan
from node.app.authoring.drafts.settings import Settings
from node.app.authoring.files.schemafile import RARE_ROWS
from node.base.toml_text import comment_line, one_line, setting, to_toml
from node.learning.spec.settings import Latest
from node.tables import PersonColumn

COMMENTED_BYTES_MAX: Final = 256 << 10
"""A longer draft has no comments on its columns. A job file may have 1 MiB, as may a form, which can triple it."""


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
) -> str:
    """The content of the job file."""
    privacy = templates.NOT_PRIVATE if event is None else ""
    if epsilon is not None:
        privacy = _privacy(epsilon, persons)
    head = templates.HEAD.format(
        source=one_line(source),
        out=one_line(out),
        options=templates.OPTIONS.format(options=one_line(options)) if options else "",
        name=to_toml(name),
        purpose=to_toml(purpose),
        rounds=settings.rounds,
        patience=settings.patience,
        pooled="" if settings.protections or epsilon is not None else table_lines(label.kind, event),
        protections=settings.protections or templates.AGGREGATION + privacy,
        label=_label_lines(label, event),
        split=_split_lines(plan),
        history=_history_lines(plan),
        settings=settings.sections,
    )
    text = head + "".join(f"\n{_entry(column)}" for column in plan.inputs)
    if len(text.encode()) <= COMMENTED_BYTES_MAX:
        return text
    taken = [replace(column, rare=(), unlisted=0, remarks=()) for column in plan.inputs if column.is_taken]
    entries = "".join(f"\n{_entry(column)}" for column in taken)
    return head + entries + templates.UNCOMMENTED.format(count=len(plan.inputs) - len(taken))


def _split_lines(plan: SeriesPlan) -> str:
    """`group`, `time`, `horizon` and `held_out`, with the reasons for them."""
    declared = {"group": plan.declared.group, "time": plan.declared.time, "horizon": plan.declared.horizon}
    lines = [_series_line(key, value) for key, value in declared.items() if value is not None]
    if plan.declared.group is not None:
        lines.append(_series_line("fold_groups", True))
    held_out: object
    match plan.held_out:
        case Latest(latest=column):
            held_out, part = {"latest": column}, "the latest 20% of its rows"
        case str(column):
            held_out, part = column, "20% of its groups"
        case _:
            held_out, part = True, "20% of its rows"
    lines.append(setting("held_out", held_out, templates.HELD_OUT.format(part=part)))
    return "\n".join([*lines, *map(comment_line, plan.notes)])


def _history_lines(plan: SeriesPlan) -> str:
    if plan.history is None:
        return ""
    lines = templates.HISTORY.format(step=to_toml(plan.history.step)).splitlines()
    if plan.declared.horizon is not None:
        lines.append(_series_line("known", plan.history.known))
        lines.append(_series_line("every_step", plan.history.every_step))
    if plan.history.naive is not None:
        lines.append(_series_line("naive", plan.history.naive.model_dump()))
        lines.append(_series_line("fallback", plan.history.fallback))
    if plan.history.minimum is not None:
        lines.append(_series_line("minimum", plan.history.minimum))
    for features in plan.history.features:
        lines += ["", "[[recipe.history.features]]", setting("columns", features.columns)]
        lines += [_series_line(key, value) for key, value in features if value and key != "columns"]
    return "\n".join(lines) + "\n\n"


def _series_line(key: str, value: Any) -> str:
    return setting(key, value, templates.SERIES_COMMENTS[key])


def _privacy(epsilon: float, persons: PersonColumn | None) -> str:
    """The `[privacy]` section, for persons if they have several rows."""
    if persons is None:
        return templates.PRIVACY.format(epsilon=to_toml(epsilon), warning=templates.PUBLIC_KNOWLEDGE)
    return templates.PERSON_PRIVACY.format(
        epsilon=to_toml(epsilon),
        warning=templates.PUBLIC_KNOWLEDGE,
        digits=max(5, len(str(persons.persons)) + 1),
        unit=to_toml(persons.name),
        counts=f"; your data has {persons.persons:,} persons in {persons.rows:,} rows" if persons.rows else "",
    )


def _label_lines(label: Input, event: str | None) -> str:
    """The `label` setting and its comments."""
    if event is not None:
        lines = [
            setting("label", {"kind": "survival", "name": label.name, "event": event}),
            "# `name` is the time to the event or the last follow-up; `event` is 1 if observed and 0 if censored",
        ]
    elif label.kind == "boolean":
        lines = [setting("label", label.name, "the column to predict (0 or 1)")]
    else:
        lines = [setting("label", column_fields(replace(label, open=False)), "the column to predict")]
    if label.rare:
        lines.append(comment_line(f"rare classes (fewer than {RARE_ROWS} rows): {_listed(label.rare)}"))
        lines.append("# Add them to the categories, or remove their rows.")
    return "\n".join([*lines, *map(comment_line, label.remarks)])


def _entry(column: Input) -> str:
    """The column's TOML, commented out if it is excluded."""
    lines = _lines(column) if column.kind else []
    if column.is_taken:
        return "\n".join(lines) + "\n"
    head = f"Excluded {to_toml(column.name)}: {column.why_not}."
    more = " To include it, uncomment:" if lines else ""
    return "\n".join(map(comment_line, [head + more, *lines])) + "\n"


def _lines(column: Input) -> list[str]:
    lines = ["[[recipe.columns]]"]
    lines += [
        setting(key, value, templates.COLUMN_COMMENTS.get(key, "")) for key, value in column_fields(column).items()
    ]
    if column.rare:
        lines.append(comment_line(f"rare categories (fewer than {RARE_ROWS} rows): {_listed(column.rare)}"))
    if column.rare and not column.open:
        lines.append(
            "# Add those that are not sensitive. A member cannot take part if most of its values are unlisted."
        )
    return [*lines, *map(comment_line, column.comments)]


def column_fields(column: Input) -> dict[str, Any]:
    """The column's settings, without those that have their default."""
    fields: dict[str, Any] = {"kind": column.kind, "name": column.name}
    if column.unit:
        fields["unit"] = column.unit
    if column.categories or column.open:
        fields["categories"] = column.categories
    if column.open:
        fields["open"] = True
    if column.checkbox:
        fields |= {"checkbox": True, "indicate_missing": False}
    for key in ("parts", "zone", "missing", "transform"):
        if value := getattr(column, key):
            fields[key] = value
    if column.range:
        fields["range"] = [_number(end) for end in column.range]
    if column.typical and column.kind == "numeric":
        fields["typical"] = [_number(f"{end:.15g}") for end in column.typical]
    return fields


def _number(text: str) -> int | float:
    return int(text) if text.removeprefix("-").isdigit() else float(text)


def _listed(values: Sequence[str]) -> str:
    return ", ".join(map(to_toml, values))
