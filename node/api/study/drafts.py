"""Drafts a study's file from a table or from the catalog. Importing this loads pyarrow, if it is installed."""

import datetime
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node.analytics.data.draft import Draft, require_epsilon
from node.analytics.spec.names import closest
from node.api.datasets.column_names import check_draft_header
from node.api.datasets.local_data import find_data, registered_purpose, with_encoding
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Catalog, CatalogEntry
from node.app.authoring.drafts.catalog_plan import draft_catalog_plan
from node.app.authoring.files.studyfile import DEFAULT_PURPOSE, new_study, study_text
from node.app.text.member_lists import some_of
from node.app.text.purposes import is_same_purpose
from node.base.extras import optional_imports
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.table_formats import table_stem
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX

with optional_imports("pyarrow"):
    from node.analytics.data.drafting import draft_plan
    from node.analytics.data.private_drafting import draft_private_plan
    from node.tables import file_source
    from node.tables.read_as import parse_read_as

ReadCatalog = Callable[[str], Awaitable[Catalog]]


@dataclass(frozen=True, slots=True)
class DraftRequest:
    """The arguments of `Studies.draft`."""

    table: Path | str
    from_catalog: str
    name: str
    owners: Sequence[str]
    analysts: Sequence[str]
    read_as: Sequence[str]
    disclosure: str
    epsilon: float | None
    delta: float | None
    unit: str | None
    ranges: Sequence[str]


async def draft_study(
    session: Session, request: DraftRequest, read_catalog: ReadCatalog, today: datetime.date
) -> tuple[str, tuple[str, ...]]:
    """The file's text, and the notes for its author."""
    _check(request)
    owners, purpose = request.owners, DEFAULT_PURPOSE
    if request.from_catalog:
        data_sets = await _named_data_sets(read_catalog, request.from_catalog)
        subject = data_sets[0]["name"]
        if "/" not in request.from_catalog:
            data_sets = _of_owners(data_sets, owners)
            owners = owners or [entry["owner"] for entry in data_sets]
        purpose = _shared_purpose(data_sets)
        draft = await run_in_thread(lambda: _from_catalog(data_sets, request))
    else:
        # Imported lazily: loads pyarrow.
        from node.tables.cache import caching_reads

        request = replace(request, read_as=await with_encoding(session, request.table, request.read_as))
        async with find_data(session, request.table, shows_rows=False) as path:
            with caching_reads():
                await run_in_thread(lambda: check_draft_header(session, request.table, path, request.read_as))
                draft = await run_in_thread(lambda: _from_table(path, request))
        subject = table_stem(path.name)
        purpose = _valid_purpose(await run_in_thread(lambda: registered_purpose(session, request.table)))
    require_accepted(draft.notes)
    study = new_study(request.name or f"Study of {subject}", draft, owners, request.analysts, today, purpose)
    return study_text(study, draft), draft.notes


def _check(request: DraftRequest) -> None:
    if bool(request.table) == bool(request.from_catalog):
        raise InvalidArgument(Message.of("name either a table to draft from, or {--from-catalog DATASET}"))
    if request.from_catalog and request.read_as:
        raise InvalidArgument(Message.of("{--read-as} applies only to a table; omit it"))
    if request.disclosure == "private":
        require_epsilon(request.epsilon)
    elif request.ranges or (request.epsilon, request.delta, request.unit) != (None, None, None):
        raise InvalidArgument(Message.of("{--epsilon}, {--delta}, {--unit} and {--range} need {--disclosure private}"))


def _from_table(path: Path, request: DraftRequest) -> Draft:
    draft_from = partial(draft_plan, disclosure=request.disclosure)
    if request.disclosure == "private":
        draft_from = partial(
            draft_private_plan, epsilon=request.epsilon, delta=request.delta, unit=request.unit, ranges=request.ranges
        )
    return draft_from(file_source(path), parse_read_as(request.read_as))


def _from_catalog(data_sets: Sequence[CatalogEntry], request: DraftRequest) -> Draft:
    return draft_catalog_plan(
        data_sets,
        disclosure=request.disclosure,
        epsilon=request.epsilon,
        delta=request.delta,
        unit=request.unit,
        ranges=request.ranges,
    )


def _shared_purpose(data_sets: Sequence[CatalogEntry]) -> str:
    """Any other purpose would stop each owner's approval."""
    first, *others = (entry["purpose"] for entry in data_sets)
    if all(is_same_purpose(first, other) for other in others):
        return _valid_purpose(first)
    return DEFAULT_PURPOSE


def _valid_purpose(registered: str) -> str:
    purpose = registered.strip()
    if purpose.isprintable() and 0 < len(purpose) <= PURPOSE_CHARACTERS_MAX:
        return purpose
    return DEFAULT_PURPOSE


async def _named_data_sets(read_catalog: ReadCatalog, name: str) -> list[CatalogEntry]:
    """The table `OWNER/NAME`, or each member's table `NAME`."""
    listed = await read_catalog(name if "/" in name else f"/{name}")
    if named := [entry for entry in listed["data_sets"] if name in (entry["data"], entry["name"])]:
        return named
    known = (await read_catalog(""))["data_sets"]
    similar = closest(name, {entry["data"] if "/" in name else entry["name"] for entry in known})
    raise InvalidArgument(
        Message.of(
            "the catalog has no table {name!r}. {hint}To list them, run: {lepton data catalog}",
            name=name,
            hint=f"Did you mean {similar}? " if similar else "",
        )
    )


def _of_owners(data_sets: list[CatalogEntry], owners: Sequence[str]) -> list[CatalogEntry]:
    """An owner may have the same columns under another name, so only some need this one."""
    if not owners:
        return data_sets
    if own := [entry for entry in data_sets if entry["owner"] in owners]:
        return own
    raise InvalidArgument(
        Message.of(
            "no {--owner} has a table {name}; it is at {members}",
            name=data_sets[0]["name"],
            members=some_of(entry["owner"] for entry in data_sets),
        )
    )
