"""Updates the data sets that are out of date, sources first. See docs/lineage.md#rebuild-a-join."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from node.api.data_results import Joined, rebuild_summary
from node.api.datasets import relinking
from node.api.datasets.conversion import ConversionOptions, make_conversion
from node.api.datasets.join import JoinOptions, make_join
from node.api.datasets.new_version import NewVersion
from node.api.datasets.versions import permitted_holders, read_derivations, warn_of_outdated
from node.api.errors import InvalidArgument, NotAccepted
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.outdated import Derivations
from node.app.text.words import word
from node.base.codec import decode
from node.base.findings.acceptance import FindingError
from node.base.messages import Message
from node.base.types import data_owner
from node.core.permits.lineage import Derivation, Step
from node.edge.rpc import DaemonRefused
from node.edge.vault import VaultError
from node.tables import TableError


async def rebuild(session: Session, names: Sequence[str], *, relink: bool) -> dict[str, Joined]:
    """See `Data.rebuild`."""
    named = [session.full_name(name) for name in names]
    # These come first. Otherwise a linkage that finished in between would be proposed again.
    pending = await relinking.pending_linkages(session) if relink else {}
    derivations = await run_in_thread(lambda: read_derivations(session, asks_again=relink))
    if not relink:
        derivations = replace(derivations, stale_copies=frozenset())
    steps = await run_in_thread(lambda: _plan(derivations, named, pending, relink=relink))
    # Before anything is added, so that no chain is left half rebuilt.
    if unknown := [step for step in steps if step.step is Step.JOIN and not step.parameters]:
        raise InvalidArgument(Message("\n").join(_instruction(session, step) for step in unknown))
    run = _Rebuild(session, steps, pending, relink=relink)
    await run.perform(copies=[] if named else sorted(derivations.stale_copies))
    if run.failures:
        raise InvalidArgument(_report(run.rebuilt, run.failures))
    await warn_of_outdated(session, [step.data for step in steps] if named else None)
    return run.rebuilt


class _Rebuild:
    """Performs the steps of a plan. A failure skips only the steps that depend on it."""

    def __init__(
        self, session: Session, steps: Sequence[Derivation], pending: Mapping[str, str], *, relink: bool
    ) -> None:
        self.rebuilt: dict[str, Joined] = {}
        self.failures: dict[str, str] = {}
        self._session = session
        self._relink = relink
        self._remaining = {step.data: step for step in steps}
        self._linkages = dict(pending)
        """The id of each data set's linkage, once it is proposed."""
        self._fetched: set[str] = set()

    async def perform(self, copies: Sequence[str]) -> None:
        """Also fetches `copies`, even if no join needs them."""
        for step in list(self._remaining.values()):
            await self._start_linkages()
            if self._can_run(step):
                with self._attempt(step.data):
                    await self._perform(step)
            del self._remaining[step.data]
        for copy in copies:
            if copy not in self._fetched:
                with self._attempt(copy):
                    await relinking.fetch_latest(self._session, copy)

    async def _start_linkages(self) -> None:
        """All that can begin, so that their partners decide at the same time."""
        for step in self._remaining.values():
            is_ready = not any(source.data in self._remaining for source in step.sources)
            if step.step is Step.LINKAGE and step.data not in self._linkages and is_ready and self._can_run(step):
                with self._attempt(step.data):
                    self._linkages[step.data] = await self._start_linkage(step.data)

    async def _start_linkage(self, data: str) -> str:
        if not self._relink:
            raise InvalidArgument(
                Message.of("it is out of date until its linkage is repeated. Run: {lepton data rebuild} --relink")
            )
        return await relinking.start_linkage(self._session, data)

    async def _perform(self, step: Derivation) -> None:
        session = self._session
        if step.step is Step.LINKAGE:
            await self._finish_linkage(step.data)
            return
        for source in step.sources:
            if self._relink and data_owner(source.data) != session.settings.org:
                self._fetched.add(source.data)
                await relinking.await_partner(session, step, source.data)
                await relinking.fetch_latest(session, source.data)
        self.rebuilt[_short(session, step.data)] = await _repeat(session, step)

    async def _finish_linkage(self, data: str) -> None:
        await relinking.finish_linkage(self._session, self._linkages[data])
        if await run_in_thread(lambda: read_derivations(self._session).is_outdated(data)):
            raise InvalidArgument(
                Message.of(
                    "its source has changed since its linkage was proposed. Run again: {lepton data rebuild} --relink"
                )
            )

    def _can_run(self, step: Derivation) -> bool:
        """Records the failure of a step whose source has failed."""
        name = _short(self._session, step.data)
        for source in (_short(self._session, each.data) for each in step.sources):
            if source in self.failures:
                self.failures.setdefault(name, Message.of("it needs {name}", name=source))
        return name not in self.failures

    @contextmanager
    def _attempt(self, data: str) -> Iterator[None]:
        try:
            yield
        except (DaemonRefused, FindingError, InvalidArgument, NotAccepted, TableError, VaultError) as error:
            self.failures[_short(self._session, data)] = str(error)


def _report(rebuilt: Mapping[str, Joined], failures: Mapping[str, str]) -> str:
    lines = [
        Message.of("cannot rebuild {name}: {reason}", name=name, reason=reason) for name, reason in failures.items()
    ]
    for name, result in rebuilt.items():
        lines.append(rebuild_summary(name, result))
    return Message("\n").join(lines)


def _plan(
    derivations: Derivations, named: Sequence[str], pending: Collection[str], *, relink: bool
) -> list[Derivation]:
    """The steps to repeat, each after those of its sources. `pending` are the results of unfinished linkages."""
    for data in named:
        if derivations.step(data) is None:
            raise InvalidArgument(
                Message.of(
                    "{data} is not a join, a conversion or a linkage's result in your vault. To rebuild all that are "
                    "out of date, run: {lepton data rebuild}",
                    data=data,
                )
            )
    due = {*derivations.outdated(), *pending, *derivations.lineage.descendants(pending)}

    def is_repeatable(data: str) -> bool:
        return not derivations.is_linked(data) or (relink and derivations.other_proposer(data) is None)

    # A linkage that this command cannot repeat stops it only if something needs its result.
    chosen = set(named or filter(is_repeatable, due))
    steps = []
    # A data set comes before its sources here, so that it can add those that are out of date.
    for data in reversed(derivations.in_order(derivations.lineage.derived())):
        if data in chosen and (step := derivations.step(data)) is not None:
            steps.append(step)
            chosen.update(source.data for source in step.sources if source.data in due)
    return steps[::-1]


async def _repeat(session: Session, step: Derivation) -> Joined:
    """Repeat a join or a conversion."""
    name = _short(session, step.data)
    sources = [_short(session, source.data) for source in step.sources]
    session.say(Message.of("rebuilding {name} from {sources}", name=name, sources=Message(word(" and ")).join(sources)))
    vault = await session.vault()
    latest = vault.records.version(name)
    holders = permitted_holders(session, latest).intersection(await session.require_members(()))
    new = NewVersion(name, latest.label, latest.purpose, latest.place, None, sorted(holders))
    if step.step is Step.JOIN:
        return await make_join(session, (sources[0], sources[1]), decode(JoinOptions, step.parameters), new)
    options = ConversionOptions.opened(vault.sealer, step.parameters)
    converted = await make_conversion(session, sources[0], options, new)
    assert converted.stored is not None, "it was given a name"
    return converted.stored


def _instruction(session: Session, step: Derivation) -> str:
    left, *others = (_short(session, source.data) for source in step.sources)
    return Message.error(
        "join-options-unknown",
        "{name} has no record of the options with which it was joined, so nothing was rebuilt. Repeat its "
        "join once, with all the options that you gave then, such as --last or --purpose: "
        "{lepton data join} {left} {right} --on COLUMN --name {name}",
        name=_short(session, step.data),
        left=left,
        right=others[0] if others else "RIGHT",
    )


def _short(session: Session, data: str) -> str:
    return data.removeprefix(f"{session.settings.org}/")
