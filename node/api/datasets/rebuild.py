"""Repeats the joins that are out of date. See docs/lineage.md#rebuild-a-join."""

from collections.abc import Mapping, Sequence

from node.api.data_results import Joined
from node.api.datasets.join import JoinOptions, make_join
from node.api.datasets.registration import NewVersion
from node.api.datasets.versions import permitted_holders, read_joins, warn_of_outdated_joins
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.outdated import Joins
from node.app.text.units import counted
from node.base.codec import decode
from node.base.messages import Message
from node.core.permits.lineage import Derivation
from node.edge.vault import VaultError
from node.tables import TableError


async def rebuild(session: Session, names: Sequence[str]) -> dict[str, Joined]:
    """See `Data.rebuild`."""
    joins = await run_in_thread(lambda: read_joins(session))
    steps = await run_in_thread(lambda: _plan(joins, [session.full_name(name) for name in names]))
    # Before anything is added, so that no chain is left half rebuilt.
    if unknown := [step for step in steps if not step.parameters]:
        raise InvalidArgument(Message("\n").join(_instruction(session, step) for step in unknown))
    rebuilt: dict[str, Joined] = {}
    failures: dict[str, str] = {}
    for step in steps:
        name = _short(session, step.data)
        sources = [_short(session, source.data) for source in step.sources]
        if failed := [source for source in sources if source in failures]:
            failures[name] = f"it needs {failed[0]}"
            continue
        try:
            rebuilt[name] = await _repeat(session, step)
        except (InvalidArgument, TableError, VaultError) as error:
            failures[name] = str(error)
    if failures:
        raise InvalidArgument(_report(rebuilt, failures))
    await warn_of_outdated_joins(session, list(rebuilt))
    return rebuilt


def _report(rebuilt: Mapping[str, Joined], failures: Mapping[str, str]) -> str:
    lines = [f"cannot rebuild {name}: " + reason for name, reason in failures.items()]
    for name, result in rebuilt.items():
        lines.append(f"Rebuilt {name}, which is at version {result.version} ({counted(result.rows, 'row')}).")
    return Message("\n").join(lines)


def _plan(joins: Joins, named: Sequence[str]) -> list[Derivation]:
    """The steps to repeat, each after those of its sources."""
    for data in named:
        if joins.step(data) is None:
            raise InvalidArgument(
                Message.of(
                    "{data} is not a join in your vault. To rebuild all that are out of date, run: "
                    "{lepton data rebuild}",
                    data=data,
                )
            )
    chosen = set(named or joins.outdated())
    steps = []
    # A join comes before its sources here, so that it can add those that are out of date.
    for data in reversed(joins.in_order(joins.lineage.derived())):
        if data in chosen and (step := joins.step(data)) is not None:
            steps.append(step)
            chosen.update(source.data for source in step.sources if joins.is_outdated(source.data))
    return steps[::-1]


async def _repeat(session: Session, step: Derivation) -> Joined:
    name = _short(session, step.data)
    left, right = (_short(session, source.data) for source in step.sources)
    session.say(f"rebuilding {name} from {left} and {right}")
    latest = (await session.vault()).records.version(name)
    holders = permitted_holders(session, latest).intersection(await session.require_members(()))
    new = NewVersion(name, latest.label, latest.purpose, latest.place, None, sorted(holders))
    return await make_join(session, (left, right), decode(JoinOptions, step.parameters), new)


def _instruction(session: Session, step: Derivation) -> str:
    left, *others = (_short(session, source.data) for source in step.sources)
    return Message.error(
        "join-options-unknown",
        "{name} was joined by an earlier release, which did not record the options, so nothing was rebuilt. Repeat its "
        "join once, with all the options that you gave then, such as --last or --purpose: "
        "{lepton data join} {left} {right} --on COLUMN --name {name}",
        name=_short(session, step.data),
        left=left,
        right=others[0] if others else "RIGHT",
    )


def _short(session: Session, data: str) -> str:
    return data.removeprefix(f"{session.settings.org}/")
