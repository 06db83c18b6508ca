"""Turns a user's arguments into the options of a linkage, and chooses their defaults."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import count
from typing import Final

from node.analytics.linkage.messages import IDS_MAX, QUOTA_MAX
from node.api.arguments import require_none
from node.api.datasets.covering import covering_grants
from node.api.datasets.new_version import NewVersion
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.authoring.files.checks.values import name_problems
from node.app.consent.datasets.linked_data import is_name_free, last_linkage
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_records
from node.base.messages import Message
from node.base.spellings import match_names
from node.edge.rpc import topics
from node.edge.rpc.linkage_shapes import Linkage, LinkageField, LinkageOptions, LinkageProposal, LinkageReview
from node.edge.vault import Column
from node.ledger.contracts.linkages import IdKind, Purpose

DEFAULT_QUOTA_FACTOR: Final = 10
DEFAULT_QUOTA_MIN: Final = 100_000
KINDS: Final = tuple(kind.name.lower() for kind in IdKind)
PURPOSES: Final = tuple(purpose.name.lower() for purpose in Purpose)
_SUFFIXES: Final = {"deduplicate": "deduplicated", "match": "matched"}
_STEM_CHARACTERS_MAX: Final = 45
"""Leaves room for a suffix and a number in a data set's name."""


@dataclass(frozen=True, slots=True)
class Choices:
    """What a user has passed. Empty values are omitted ones."""

    data_set: str
    id_columns: Sequence[str]
    ids_max: int | None
    columns: Sequence[str]
    name: str
    read_as: Sequence[str]
    repeat_under: str = ""

    def completed(self, linkage: Linkage) -> Choices:
        """For an approval: with the values of an earlier one, or else the proposer's names of the id's columns."""
        id_columns = _own_columns(_listed(self.id_columns), linkage["fields"])
        if (permit := linkage["permit"]) is None:
            if not self.data_set:
                raise InvalidArgument(Message.of("name your data set with --dataset"))
            if self.ids_max is None:
                raise InvalidArgument(
                    Message.of(
                        "pass --ids-max: how many ids {org} may test against yours. Ask for the size of "
                        "its list, and allow twice that, so that one interrupted attempt can be repeated",
                        org=linkage["proposer"],
                    )
                )
            labels = [field["label"] for field in linkage["fields"]]
            return replace(self, id_columns=id_columns or labels)
        return Choices(
            self.data_set or permit["data_set"],
            id_columns or permit["id_columns"],
            permit["ids_max"] if self.ids_max is None else self.ids_max,
            self.columns or permit["columns"],
            self.name or permit["name"],
            self.read_as or permit["read_as"],
            self.repeat_under or permit.get("repeat_under", ""),
        )


def parse_purpose(purpose: str) -> str:
    """Raises `InvalidArgument` unless it is a linkage's purpose."""
    if purpose not in PURPOSES:
        raise InvalidArgument(f"a linkage is for count, deduplicate or match, not for {purpose!r}")
    return purpose


async def proposed_fields(session: Session, data_set: str, id_columns: Sequence[str]) -> list[LinkageField]:
    """Parse each `COLUMN:KIND`, or `COLUMN`, whose kind follows its type. Raises `InvalidArgument` if there is none."""
    if not id_columns:
        raise InvalidArgument(Message.of("name the column that identifies a person with --id"))
    data = session.full_name(data_set).partition("@")[0]
    versions = await run_in_thread(lambda: stored_records(Folder(session.folder), session.settings.org_id, data))
    columns = versions[-1].columns if versions else ()
    for text in _listed(id_columns):
        _require_one_column(text, [column.name for column in columns])
    return [
        {"label": column, "kind": kind or _default_kind(column, columns)}
        for column, kind in map(_split, _listed(id_columns))
    ]


def stores_data_set(purpose: str, *, is_proposer: bool) -> bool:
    """Whether this side of a linkage gets a new data set."""
    return purpose == "match" or (purpose == "deduplicate" and is_proposer)


async def reviewed_options(
    session: Session, terms: LinkageProposal, linkage: Linkage | None, choices: Choices
) -> tuple[LinkageOptions, LinkageReview]:
    """Have the daemon read the ids. The options name the version that it has read. `linkage` is None for a proposal."""
    is_proposer = linkage is None or linkage["proposer"] == session.settings.org
    peer = terms["partner"] if linkage is None or is_proposer else linkage["proposer"]
    if choices.ids_max is not None and not 1 <= choices.ids_max <= QUOTA_MAX:
        raise InvalidArgument(Message.of("--ids-max must be between 1 and {limit:,}", limit=QUOTA_MAX))
    if choices.columns and terms["purpose"] != "match":
        raise InvalidArgument(Message.of("--columns applies only to a linkage for match"))
    options: LinkageOptions = {
        "data_set": session.full_name(choices.data_set),
        "id_columns": [*choices.id_columns],
        "ids_max": choices.ids_max or IDS_MAX,
        "columns": _listed(choices.columns),
        "read_as": _listed(choices.read_as),
    }
    if choices.repeat_under:
        options["repeat_under"] = (await session.find("agreement", choices.repeat_under)).hex()
    if stores_data_set(terms["purpose"], is_proposer=is_proposer):
        options["name"] = await _new_name(session, terms["purpose"], peer, linkage, choices)
    elif choices.name:
        raise InvalidArgument(
            Message.of(
                "--name does not apply, because a linkage for {purpose} gives you no data set", purpose=terms["purpose"]
            )
        )
    review = await session.client.review_linkage(terms if linkage is None else bytes.fromhex(linkage["id"]), options)
    options["data_set"] = f"{review['data_set']}@{review['version']}"
    if choices.ids_max is None:
        options["ids_max"] = min(IDS_MAX, max(DEFAULT_QUOTA_MIN, DEFAULT_QUOTA_FACTOR * review["ids"]))
    review["peer_ids_before"] = await _last_list_size(session, peer)
    if review.get("adds_version"):
        review["notes"] += await run_in_thread(lambda: _recipients(session, terms, options["name"], review))
    return options, review


def _recipients(session: Session, terms: LinkageProposal, name: str, review: LinkageReview) -> list[str]:
    """Who can get the new version, which has its source's label and purpose."""
    versions = stored_records(Folder(session.folder), session.settings.org_id, review["data_set"])
    (source,) = (version for version in versions if version.number == review["version"])
    kind = "parquet" if terms["purpose"] == "match" else source.kind
    return covering_grants(session, NewVersion(name, source.label, source.purpose, None, None, ()), kind)


async def _last_list_size(session: Session, peer: str) -> int | None:
    """A member learns the size of the other's list only once both have approved."""
    for entry in await session.client.query(topics.LINKAGES):
        if entry["state"] == "done" and peer in (entry["proposer"], entry["partner"]):
            result = (await session.client.query(topics.LINKAGE, linkage=entry["id"]))["result"]
            return None if result is None else result["peer_ids"]
    return None


async def _new_name(session: Session, purpose: str, peer: str, linkage: Linkage | None, choices: Choices) -> str:
    reserved = await _reserved_names(session, "" if linkage is None else linkage["id"])
    if choices.name:
        require_none(name_problems("data set", choices.name))
        if choices.name in reserved:
            raise InvalidArgument(
                Message.of(
                    "linkage {id} will store {name}: choose another --name, or run: {lepton linkage stop} {id}",
                    id=reserved[choices.name][:8],
                    name=choices.name,
                )
            )
        return choices.name
    source = choices.data_set.rpartition("/")[2].partition("@")[0]
    stem = f"{source[:_STEM_CHARACTERS_MAX]}-{_SUFFIXES[purpose]}"
    candidates = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
    folder, org = Folder(session.folder), session.settings.org_id

    def is_suitable(name: str) -> bool:
        if (earlier := last_linkage(folder, org, name)) is None:
            return is_name_free(folder, org, name)
        terms, approved = earlier
        is_repeated = terms.peer_of(org) == peer and terms.purpose.name.lower() == purpose
        # Further columns must not come under the data set's grants by default.
        has_same_columns = set(approved.columns) == set(_listed(choices.columns))
        return is_repeated and has_same_columns and approved.source.data == f"{org}/{source}"

    return await run_in_thread(lambda: next(name for name in candidates if name not in reserved and is_suitable(name)))


async def _reserved_names(session: Session, own: str) -> dict[str, str]:
    """The data sets that this member's other unfinished linkages will store, each with that linkage's id."""
    reserved = {}
    for entry in await session.client.query(topics.LINKAGES):
        is_open = entry["state"] not in ("done", "refused", "stopped")
        if is_open and entry["id"] != own and session.settings.org in entry["approved"]:
            permit = (await session.client.query(topics.LINKAGE, linkage=entry["id"]))["permit"]
            if permit is not None:
                reserved[permit["name"]] = entry["id"]
    return reserved


def _require_one_column(text: str, names: Sequence[str]) -> None:
    """Unlike `--columns`, `--id` takes no list. A column's own name may have a comma."""

    def is_column(part: str) -> bool:
        column, _ = _split(part)
        return bool(match_names([column], names))

    parts = [part.strip() for part in text.split(",")]
    if not is_column(text) and any(map(is_column, parts)):
        options = " ".join(f"--id {shlex.quote(part)}" for part in parts if part)
        raise InvalidArgument(Message.of("--id takes one column, so repeat it for each: {options}", options=options))


def _default_kind(name: str, columns: Sequence[Column]) -> str:
    types = {column.name: column.type for column in columns}
    type_name = next((types[own] for own in match_names([name], list(types))), "")
    if type_name.startswith(("date", "timestamp")):
        return "date"
    if type_name.startswith(("int", "uint", "decimal", "double", "float")):
        return "integer"
    return "text"


def _own_columns(id_columns: Sequence[str], fields: Sequence[LinkageField]) -> list[str]:
    if not id_columns:
        return []
    if len(id_columns) != len(fields):
        labels = ", ".join(field["label"] for field in fields)
        raise InvalidArgument(Message.of("pass one --id for each of these, in this order: {labels}", labels=labels))
    columns = []
    for (column, kind), field in zip(map(_split, id_columns), fields, strict=True):
        if kind not in ("", field["kind"]):
            raise InvalidArgument(
                Message.of("the proposer has fixed {label} as {kind}: omit :{kind}", label=field["label"], kind=kind)
            )
        columns.append(column)
    return columns


def _split(text: str) -> tuple[str, str]:
    """A column's own name may have a colon."""
    column, _, kind = text.rpartition(":")
    return (column, kind) if column and kind in KINDS else (text, "")


def _listed(values: Sequence[str]) -> list[str]:
    """A single string is not a list of its letters."""
    return [values] if isinstance(values, str) and values else [*values]
