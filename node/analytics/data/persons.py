"""Warns about a table with several rows per person."""

from node.tables import PersonColumn


def person_notes(column: PersonColumn | None, k: int) -> tuple[str, ...]:
    """A warning for the owner if a person id repeats."""
    if column is None:
        return ()
    return (
        f"WARNING: column {column.name} has only {column.persons:,} ids in {column.rows:,} rows. The disclosure rules "
        f"count rows, so k = {k} rows may be one person, and standard errors and p-values assume independent rows. "
        "Use a table with one row per person, unless you accept that",
    )
