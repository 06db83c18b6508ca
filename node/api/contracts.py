"""Contracts: an organisation's own rules for who may use its data."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.base.types import Height
from node.ledger.contracts.rules import Deploy, RuleSet, Upgrade
from node.operator import Outcome

if TYPE_CHECKING:
    # Imported where they are used, because building the file's schema takes time.
    from node.app.formats.rules.cases import CaseResult
    from node.app.formats.rules.rulesfile import FileProblem, RulesFile
    from node.ledger.contracts.rules import Compiled


@dataclass(frozen=True, slots=True)
class Tested:
    """A contract's file whose conditions are valid, and what its example cases gave."""

    file: "RulesFile"
    compiled: "Compiled"
    cases: "tuple[CaseResult, ...]"

    @property
    def failed(self) -> "tuple[CaseResult, ...]":
        """The cases that are not decided as expected."""
        return tuple(result for result in self.cases if not result.holds)


class InvalidContract(InvalidArgument):
    """A contract's file with conditions that are not valid."""

    def __init__(self, file: Path, troubles: "Sequence[FileProblem]") -> None:
        super().__init__(
            f"{file} cannot be deployed: {len(troubles)} error{'s' if len(troubles) > 1 else ''} to correct"
        )
        self.file = file
        self.troubles = troubles


class FailedCases(InvalidArgument):
    """A contract that does not decide its example cases as expected, so that it is not published."""

    def __init__(self, tested: Tested) -> None:
        names = ", ".join(result.case.name for result in tested.failed)
        super().__init__(f"nothing was published: {len(tested.failed)} of its example cases fail ({names})")
        self.tested = tested


class Contracts:
    """The network's contracts. An own one is named by its name alone, another's by `owner/name`."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def test(self, file: Path | str) -> Tested:
        """Check a contract's file (TOML), and run its example cases. Raises `InvalidContract`."""
        from node.app.formats.rules.cases import run_cases
        from node.app.formats.rules.rulesfile import check_rules, read_rules

        read = read_rules(Path(file))
        compiled, troubles = check_rules(read)
        if troubles or compiled is None:
            raise InvalidContract(Path(file), troubles)
        return Tested(read, compiled, tuple(run_cases(read, compiled)))

    async def deploy(self, file: Path | str) -> Outcome:
        """Publish a contract, if its example cases pass. It decides requests from the next block on."""
        found = self._ready(file, "the next block")
        return await self._session.submit("rules", "deploy", Deploy(found))

    async def upgrade(self, file: Path | str, *, from_height: int | None = None) -> Outcome:
        """Publish a new version of an own contract. It decides from the next block on, or from a height on."""
        found = self._ready(file, "the next block" if from_height is None else f"height {from_height:,}")
        return await self._session.submit("rules", "upgrade", Upgrade(found, Height(from_height or 0)))

    async def get(self, contract: str, *, version: int | None = None) -> dict[str, Any]:
        """A contract with its newest versions, and with this `version`."""
        full = self._session.full_name(contract)
        found = await self._session.client.read("contract", contract=full, version=version)
        return cast("dict[str, Any]", found)

    async def list(self) -> dict[str, Any]:
        """The contracts of all organisations, and the height at which that holds."""
        return cast("dict[str, Any]", await self._session.client.read("contracts"))

    def _ready(self, file: Path | str, when: str) -> RuleSet:
        tested = self.test(file)
        if tested.failed:
            raise FailedCases(tested)
        found = tested.file.rules
        rows = [(str(i), line.when, line.then.name.lower(), line.words) for i, line in enumerate(found.lines, start=1)]
        rows.append(("0", "otherwise", found.otherwise.then.name.lower(), found.otherwise.words))
        subject = f"{found.name} decides over {', '.join(found.data)} from {when} on"
        self._session.confirm(Question(tuple(rows), subject, ("line", "when", "then", "words")))
        return found
