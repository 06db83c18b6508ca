"""Reads, validates, converts and writes tabular files. The entry point is `reading.open_rows`.

Tables are streamed, never loaded whole. The CLI and the training process use this package; the daemon never does. Cell
values are only ever shown to the data owner.
"""

from node.base.read_hints import code_hints
from node.tables.conversions import Conversions, Converter, read_conversions
from node.tables.diagnostics import cause_of
from node.tables.drafting import DraftColumn, draft_columns
from node.tables.errors import TableError
from node.tables.layout import NA_VALUES, is_na
from node.tables.matching import fold, literal, padded, with_categories
from node.tables.missing_codes import (
    SuspectedCode,
    describe_codes,
    find_missing_codes,
    is_customary_code,
    may_have_codes,
)
from node.tables.notation import DATABASE_NULLS, MISSING_MARKERS
from node.tables.persons import PersonColumn, find_person_column
from node.tables.raw import Batch, BrokenRow
from node.tables.read_as import ReadAs, parse_read_as
from node.tables.reading import column_names, open_rows
from node.tables.rows import Rows
from node.tables.sources import TableSource, file_source
from node.tables.typed import as_python, as_text, booleans_as_digits, plain, to_canonical_type, typed, with_types
from node.tables.validation import Fit, Fitting, Misfit, describe_ranges
from node.tables.writing import open_writer, with_output_types

__all__ = [
    "DATABASE_NULLS",
    "MISSING_MARKERS",
    "NA_VALUES",
    "Batch",
    "BrokenRow",
    "Conversions",
    "Converter",
    "DraftColumn",
    "Fit",
    "Fitting",
    "Misfit",
    "PersonColumn",
    "ReadAs",
    "Rows",
    "SuspectedCode",
    "TableError",
    "TableSource",
    "as_python",
    "as_text",
    "booleans_as_digits",
    "cause_of",
    "code_hints",
    "column_names",
    "describe_codes",
    "describe_ranges",
    "draft_columns",
    "file_source",
    "find_missing_codes",
    "find_person_column",
    "fold",
    "is_customary_code",
    "is_na",
    "literal",
    "may_have_codes",
    "open_rows",
    "open_writer",
    "padded",
    "parse_read_as",
    "plain",
    "read_conversions",
    "to_canonical_type",
    "typed",
    "with_categories",
    "with_output_types",
    "with_types",
]
