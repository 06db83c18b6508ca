"""Renders a drafted job as TOML, with each decision explained in a comment."""

from collections.abc import Sequence
from dataclasses import replace

from node.authoring.drafts import templates
from node.authoring.drafts.columns import Input
from node.authoring.drafts.pooled import table_lines
from node.authoring.drafts.settings import Settings
from node.authoring.files.schemafile import RARE_ROWS, quoted
from node.tables import PersonColumn


def job_text(
    label: Input,
    inputs: Sequence[Input],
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
    privacy = templates.NOT_PRIVATE if event is None else ""
    if epsilon is not None:
        inputs = [replace(column, open=False) for column in inputs]
        privacy = _privacy(epsilon, persons)
    printable = "".join(character if character.isprintable() else "?" for character in options)
    head = templates.HEAD.format(
        source=source,
        out=out,
        options=templates.OPTIONS.format(options=printable) if options else "",
        name=quoted(name),
        purpose=quoted(purpose),
        rounds=settings.rounds,
        patience=settings.patience,
        pooled="" if settings.protections or epsilon is not None else table_lines(label.kind, event, protocol),
        protections=settings.protections or templates.AGGREGATION + privacy,
        label=_label_lines(label, event),
        settings=settings.sections,
    )
    return head + "".join(f"\n{_entry(column)}" for column in inputs)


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
        persons=persons.persons,
        rows=persons.rows,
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
