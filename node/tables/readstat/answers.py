"""Rejects a missing code that, by its value label, is a valid answer in this file."""

from collections.abc import Collection, Mapping, Sequence

from node.base.messages import Message
from node.tables.errors import TableError
from node.tables.matching import match_names
from node.tables.raw import RawTable, listed
from node.tables.readstat.columns import miscoded_categories, removed_answers


def require_answers_kept(
    file: str,
    table: RawTable,
    columns: Sequence[str],
    texts: Mapping[str, Collection[str]],
    numbers: Collection[str],
    missing: Mapping[str, Collection[str]],
) -> None:
    """Check the shared codes and the user's in these `columns`. See `open_rows` for the rest. Raises `TableError`."""
    for name, shared in match_names(list(missing), columns).items():
        _require_same_codes(file, name, table.hidden_labels.get(name, {}), texts[shared], missing[shared])
    for name, shared in match_names([*texts, *numbers], columns).items():
        removed = table.removed_labels.get(name, {})
        _require_no_answers(file, name, removed, texts.get(shared, ()), missing.get(shared, ()))


def _require_same_codes(
    file: str, column: str, hidden_labels: Mapping[str, str], expected: Collection[str], missing: Collection[str]
) -> None:
    """Reject a column in which a shared missing code would remove a declared category."""
    if clashes := miscoded_categories(hidden_labels, expected, missing):
        pairs = listed([f"{code} = {label!r}" for code, label in clashes.items()], "codes")
        raise TableError(
            Message.of(
                "{file}, column {column}: the `missing` list has a code that is a declared category in this file "
                '({pairs}). Ask the proposer to replace the code with its label in their file, such as "Refused". Or '
                "write this file's labels to a CSV file with {lepton data convert}, and use that",
                file=file,
                column=column,
                pairs=pairs,
            )
        )


def _require_no_answers(
    file: str, column: str, removed_labels: Mapping[str, str], expected: Collection[str], missing: Collection[str]
) -> None:
    """Reject a user's missing code that is a valid answer in this file. It was probably meant for another file."""
    for code in removed_answers(removed_labels, expected, missing):
        missing_label = Message.remedy("missing", f"{column}={removed_labels[code]}")
        real_code = Message.remedy("real", f"{column}={code}")
        raise TableError(
            Message.error(
                "code-is-an-answer",
                "{file}, column {column}: {value} is declared as missing, but means {label!r} in this file. To read "
                "it as missing anyway, pass {missing}. Otherwise remove the option or, if it comes from your "
                "approval, pass {real}",
                file=file,
                column=column,
                value=code,
                label=removed_labels[code],
                missing=missing_label,
                real=real_code,
            )
        )
