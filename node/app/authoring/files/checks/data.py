"""Checks of schemas, data set descriptions, agreements and access requests."""

from collections.abc import Iterable, Iterator
from decimal import Decimal

from node.app.authoring.files.checks.values import (
    count_problems,
    name_problems,
    repetition_problems,
    shown,
    text_problems,
)
from node.app.text.timestamps import until_text
from node.base.messages import Message
from node.base.types import data_owner
from node.ledger.contracts import agreements, schemas, sharing
from node.ledger.contracts.access.types import WORDS_CHARACTERS_MAX, Ask


def schema_problems(schema: schemas.Register) -> Iterator[str]:
    """Why `schemas.register` would be rejected."""
    yield from name_problems("schema", schema.name)
    yield from text_problems("`about`", schema.about, schemas.TEXT_CHARACTERS_MAX)
    yield from count_problems("the schema", "columns", len(schema.columns), schemas.COLUMNS_MAX, required=True)
    yield from repetition_problems("the column", (column.name for column in schema.columns))
    for number, column in enumerate(schema.columns, start=1):
        for problem in _column_problems(column):
            yield f"column {number} ({shown(column.name)}): {problem}"


def description_problems(label: str, purpose: str, columns: Iterable[sharing.Column] = ()) -> Iterator[str]:
    """Why `sharing.register` would reject a description."""
    yield from text_problems("the label", label, sharing.TEXT_CHARACTERS_MAX, lines=True)
    yield from text_problems("the purpose", purpose, sharing.TEXT_CHARACTERS_MAX, lines=True)
    for number, column in enumerate(columns, start=1):
        for part, text in (("name", column.name), ("type", column.type)):
            yield from text_problems(f"the {part} of column {number}", text, sharing.COLUMN_CHARACTERS_MAX, lines=True)


def agreement_problems(terms: agreements.Terms, now_ms: int) -> Iterator[str]:
    """Why `agreements.draft` would be rejected. The lists must be sorted sets, and the drafter a party."""
    yield from text_problems(Message.of("the title"), terms.title, agreements.TITLE_CHARACTERS_MAX, required=True)
    if len(terms.parties) < 2:
        yield Message.of("the agreement has no other party; name at least one other member")
    for noun, count, count_max in (
        ("parties", len(terms.parties), agreements.PARTIES_MAX),
        ("data sets", len(terms.data), agreements.DATA_MAX),
        ("purposes", len(terms.purposes), agreements.PURPOSES_MAX),
        ("operations", len(terms.operations), len(agreements.Operation)),
    ):
        yield from count_problems("the agreement", noun, count, count_max, required=True)
    if terms.scope is not None:
        versions = sum(len(limit.numbers) for limit in terms.scope.versions)
        yield from count_problems("the agreement", "versions", versions, agreements.VERSIONS_MAX)
        yield from count_problems("the agreement", "beneficiaries", len(terms.scope.others), agreements.PARTIES_MAX)
    for org in terms.recipients or ():
        if org not in terms.parties:
            yield Message.of("the recipient {org} must be a party to the agreement", org=org)
    for data in terms.data:
        if (owner := data_owner(data)) is None:
            yield Message.of(
                "{data} is not a valid data set name: write NAME or OWNER/NAME, as in `{lepton data list}`",
                data=shown(data),
            )
        elif owner not in terms.parties:
            yield Message.of("{owner} owns {data}, so it must be a party to the agreement", owner=owner, data=data)
    for purpose in terms.purposes:
        what = Message.of("the purpose {purpose}", purpose=shown(purpose))
        yield from text_problems(what, purpose, agreements.PURPOSE_CHARACTERS_MAX, required=True)
    yield from text_problems(
        Message.of("the conditions text"), terms.conditions, agreements.CONDITIONS_CHARACTERS_MAX, lines=True
    )
    if terms.expires_ms <= now_ms:
        yield Message.of("the expiry {time} is in the past", time=until_text(terms.expires_ms))
    elif terms.expires_ms > now_ms + agreements.TERM_MS_MAX:
        yield Message.of("the expiry is more than 100 years away; choose an earlier one")


def request_problems(request: Ask) -> Iterator[str]:
    """Why `access.request` would be rejected."""
    yield from text_problems(
        Message.of("the purpose"), request.purpose, agreements.PURPOSE_CHARACTERS_MAX, required=True
    )
    yield from text_problems(Message.of("the message"), request.words, WORDS_CHARACTERS_MAX, lines=True)


def _column_problems(column: schemas.SchemaColumn) -> Iterator[str]:
    yield from text_problems("`name`", column.name, schemas.NAME_CHARACTERS_MAX, required=True)
    yield from text_problems("`unit`", column.unit, schemas.NAME_CHARACTERS_MAX)
    yield from text_problems("`meaning`", column.meaning, schemas.TEXT_CHARACTERS_MAX)
    if column.type not in schemas.TYPES:
        yield f"{shown(column.type)} is not a type; choose one of: {', '.join(schemas.TYPES)}"
    else:
        yield from _range_problems(column)
        yield from _category_problems(column)


def _range_problems(column: schemas.SchemaColumn) -> Iterator[str]:
    bounds = {key: bound for key, bound in (("least", column.least), ("most", column.most)) if bound is not None}
    for key, bound in bounds.items():
        if column.type not in schemas.RANGED:
            yield f"`{key}` applies only to {' and '.join(schemas.RANGED)} columns, not to {column.type}"
        elif column.type == "integer" and not schemas.INTEGER_PATTERN.match(bound):
            yield f"`{key}` must be an integer of at most 18 digits, not {shown(bound)}"
        elif not schemas.NUMBER_PATTERN.match(bound):
            yield f"`{key}` must have at most 40 decimal digits on each side of the point, not {shown(bound)}"
        else:
            continue
        return
    if len(bounds) == 2 and Decimal(bounds["least"]) > Decimal(bounds["most"]):
        yield f"`least` ({column.least}) is greater than `most` ({column.most})"


def _category_problems(column: schemas.SchemaColumn) -> Iterator[str]:
    if column.categories and column.type not in ("text", "integer"):
        yield f"`categories` applies only to text and integer columns, not to {column.type}"
    yield from count_problems("it", "categories", len(column.categories), schemas.CATEGORIES_MAX)
    yield from repetition_problems("the category", column.categories)
    for number, category in enumerate(column.categories, start=1):
        yield from text_problems(f"category {number}", category, schemas.NAME_CHARACTERS_MAX, required=True)
        if column.type == "integer" and not schemas.INTEGER_PATTERN.match(category):
            yield f"the category {shown(category)} is not an integer of at most 18 digits"
