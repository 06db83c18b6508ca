"""Makes a data set from two that share a column of ids. See docs/lineage.md#join-two-data-sets."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.analytics.linkage.messages import KEY_COLUMN
from node.api.arguments import require_none
from node.api.data_results import Joined
from node.api.datasets.column_names import check_header
from node.api.datasets.derivation import add_derived, deriving, stored_rows
from node.api.datasets.new_version import NewVersion
from node.api.datasets.versions import outdated_findings, warn_of_outdated
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.authoring.files.checks.data import description_problems
from node.app.authoring.files.checks.values import name_problems
from node.app.consent.datasets.deriving import ancestors_of, as_parquet
from node.app.consent.datasets.stored_tables import stored_source
from node.app.folder.settings import Folder
from node.app.folder.vaults import published_columns
from node.base.codec import encode
from node.base.findings.acceptance import require_accepted
from node.base.limits import OPEN_BYTES_MAX
from node.base.messages import Message
from node.base.read_hints import HEADER
from node.base.table_formats import TABLE_KINDS
from node.core.permits.lineage import Step
from node.edge.vault import Vault, Version
from node.tables import TableSource, parse_read_as
from node.tables.cache import caching_reads
from node.tables.joins import Choice, Side, join, read_side


@dataclass(frozen=True, slots=True)
class JoinOptions:
    """What a rebuild needs besides the sources. The journal stores their encoding, so it is part of its format."""

    on: str
    first: str | None
    last: str | None
    read_as: tuple[str, ...]
    how: str = "inner"

    def encoded(self) -> bytes:
        """For a rebuild, which must not accept a header that nobody has seen."""
        return encode(replace(self, read_as=tuple(hint for hint in self.read_as if hint != HEADER)))


async def join_data_sets(session: Session, sources: tuple[str, str], options: JoinOptions, new: NewVersion) -> Joined:
    """See `Data.join`."""
    require_none(name_problems("data set", new.name))
    if options.first and options.last:
        raise InvalidArgument(Message.of("pass either {--first} or {--last}"))
    if options.how not in ("inner", "left"):
        raise InvalidArgument(f"--how must be inner or left, got {options.how!r}")
    joined = await make_join(session, sources, options, new)
    await warn_of_outdated(session, [new.name])
    return joined


async def make_join(session: Session, sources: tuple[str, str], options: JoinOptions, new: NewVersion) -> Joined:
    """Join the sources' latest versions. An empty label or purpose becomes that of the first."""
    name = new.name
    column = options.first or options.last
    choice = Choice(column, is_last=bool(options.last)) if column else None
    first_key, _, second_key = (part.strip() for part in options.on.partition("="))
    keys = first_key, second_key or first_key
    # This fails early if the daemon isn't running, whose ledger says which budgets and grants there are.
    await session.require_members(())
    vault = await session.vault()
    with deriving(session, vault, sources, name) as versions:
        if versions[0] == versions[1]:
            raise InvalidArgument(Message.of("name two different data sets"))
        sides = []
        for version, key in zip(versions, keys, strict=True):
            with caching_reads(keeps_all_rows=True):
                sides.append(await _read(session, vault, version, key, options.read_as))
        _require_same_linkage(sides[0], sides[1])
        is_left = options.how == "left"
        joined = await run_in_thread(lambda: join(sides[0], sides[1], choice, is_left=is_left))
        unmatched = dict(zip((side.name for side in sides), joined.unmatched, strict=True))
        for note in joined.notes:
            session.report(note)
        for side in sides:
            if rows := unmatched[side.name]:
                is_kept = is_left and side is sides[0]
                fate = Message.of("kept with missing values") if is_kept else Message.of("left out")
                session.say(
                    Message.finding(
                        "join-adjusted",
                        "no match for {count:,} of the {rows:,} rows of {name}, which are {fate}",
                        count=rows,
                        rows=len(side.ids),
                        name=side.name,
                        fate=fate,
                    )
                )
        content = await run_in_thread(lambda: as_parquet(joined.table, name))
        new = replace(new, label=new.label or versions[0].label or name, purpose=new.purpose or versions[0].purpose)
        for warning in await run_in_thread(lambda: outdated_findings(session, [each.data for each in versions])):
            session.report(warning)
        require_none(description_problems(new.label, new.purpose, published_columns(content.columns)))
        ancestors = [
            ancestor
            for version, side, names in zip(versions, sides, joined.names, strict=True)
            for ancestor in ancestors_of(Folder(session.folder), version, names, side.labelled)
        ]
        earlier = vault.records.numbers(name)
        nullable = joined.table.column_names[sides[0].table.num_columns :] if is_left else []
        version, outcome = await add_derived(
            session, vault, content, new, Step.JOIN, ancestors, options.encoded(), nullable
        )
    stored = await run_in_thread(lambda: stored_rows(vault, version))
    is_changed = version.number not in earlier or outcome is not None
    if not is_changed and (version.label, version.purpose) != (new.label, new.purpose):
        session.say(
            Message.of("{name} keeps its description and its purpose, because its rows have not changed", name=name)
        )
    return Joined(version.number, stored, unmatched, outcome, is_changed)


def _require_same_linkage(first: Side, second: Side) -> None:
    """With last month's keys, a left join would leave everybody unmatched."""
    if first.key == second.key == KEY_COLUMN and not first.shares_an_id(second):
        raise InvalidArgument(
            Message.of(
                "{first} and {second} have no {column} in common, so their latest versions come from "
                "different linkages. Wait until both members have stored the result, and fetch the new "
                "version. If your grant does not cover that version, request access again",
                first=first.name,
                second=second.name,
                column=KEY_COLUMN,
            )
        )


async def _read(session: Session, vault: Vault, version: Version, key: str, read_as: Sequence[str]) -> Side:
    name = version.name if version.received is None else version.data
    if version.kind not in TABLE_KINDS.values():
        raise InvalidArgument(Message.of("{name} is not a table: its kind is {kind}", name=name, kind=version.kind))
    if version.plain_bytes > OPEN_BYTES_MAX:
        raise InvalidArgument(
            Message.of(
                "{name} is too large to join in memory: its limit is {limit:,} bytes", name=name, limit=OPEN_BYTES_MAX
            )
        )
    await session.require_record("data-read-locally", data=version.data, version=version.number)
    side = await run_in_thread(lambda: read_side(_source(vault, version, name), name, key, parse_read_as(read_as)))
    notes = [Message(name, ": ", note) for note in side.notes]
    require_accepted(notes)
    # The reader's other notes can quote cells, which a grant may not let this member's people see.
    if all(ancestor.grant is None for ancestor in ancestors_of(Folder(session.folder), version, {})):
        # A copy that an approval stored has never published its names.
        await run_in_thread(lambda: check_header(session, _source(vault, version, name), name, read_as))
        for note in notes:
            session.say(note)
    return side


def _source(vault: Vault, version: Version, name: str) -> TableSource:
    return stored_source(vault, version, name, vault.open)
