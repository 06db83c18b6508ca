"""Counts some rows of a REDCap export for each choice of `form=` and `event=`, as `redcap.choose_rows` reads them.

An opt-out removes a person's rows in all forms. A private job or study still counts those that it would have read.
"""

from collections import defaultdict
from itertools import product

import numpy as np

from node.tables.matching import match_names
from node.tables.raw import Numbers
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.redcap import ALL_FORMS, key_columns, read_keys
from node.tables.sources import TableSource


def count_by_choice(source: TableSource, numbers: Numbers, read_as: ReadAs) -> list[tuple[str, str, int, int]]:
    """(form, event, rows, records) for each choice that reads any of the rows with these numbers.

    The default form and event are empty. The list is empty for any other table. Raises `TableError`.
    """
    columns = key_columns(column_names(source, read_as))
    if columns is None:
        return []
    names = columns.names
    rows = open_rows(source, columns=names, texts=dict.fromkeys(names, ()), only=True, read_as=read_as)
    keys = read_keys(rows, columns)
    all_numbers = np.concatenate([batch.rows for batch in rows.reread(names[:1])])
    # If every row belongs to a repeating form, and there is only one, it is the default.
    is_default = keys.form.codes < 0
    if len(keys.form.values) == 1 and not is_default.any():
        is_default = ~is_default
    records = defaultdict(list)
    for position in np.flatnonzero(np.isin(all_numbers, numbers)).tolist():
        forms = {ALL_FORMS, *keys.form.at(position)}
        if is_default[position]:
            forms.add("")
        record = keys.record.at(position) or position
        for choice in product(forms, {"", *keys.event.at(position)}):
            records[choice].append(record)
    return sorted((form, event, len(ids), len(set(ids))) for (form, event), ids in records.items())


def is_chosen(form: str, event: str, read_as: ReadAs) -> bool:
    """Whether the hints make this choice of `count_by_choice`."""
    chosen_form, chosen_event = read_as.form or "", read_as.event or ""
    if read_as.has_legacy_layout and not (chosen_form or chosen_event):
        chosen_form = ALL_FORMS
    return _is_same(chosen_form, form) and _is_same(chosen_event, event)


def _is_same(chosen: str, name: str) -> bool:
    return bool(match_names([chosen], [name])) if chosen and name else chosen == name
