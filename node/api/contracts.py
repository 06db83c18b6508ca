"""Contracts: the rules with which an organisation decides requests for its data."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.base.types import Height
from node.ledger.contracts.rules import Deploy, RuleSet, Upgrade
from node.operator import Outcome, topics

if TYPE_CHECKING:
    # Imported lazily: building the file's schema is slow.
    from node.authoring.files.rules.cases import CaseResult
    from node.authoring.files.rules.rulesfile import FileProblem, RulesFile
    from node.ledger.contracts.rules import Compiled


@dataclass(frozen=True, slots=True)
class Tested:
    """A contract file that compiled, with the results of its example cases."""

    file: "RulesFile"
    compiled: "Compiled"
    cases: "tuple[CaseResult, ...]"

    @property
    def failed(self) -> "tuple[CaseResult, ...]":
        """The cases whose decision differs from the expected one."""
        return tuple(result for result in self.cases if not result.holds)


class InvalidContract(InvalidArgument):
    """A contract file has invalid conditions. `troubles` lists the errors."""

    def __init__(self, file: Path, troubles: "Sequence[FileProblem]") -> None:
        super().__init__(
            f"{file} cannot be deployed: {len(troubles)} error{'s' if len(troubles) > 1 else ''} to correct"
        )
        self.file = file
        self.troubles = troubles


class FailedCases(InvalidArgument):
    """A contract was not published because some of its example cases failed."""

    def __init__(self, tested: Tested) -> None:
        names = ", ".join(result.case.name for result in tested.failed)
        super().__init__(f"nothing was published: {len(tested.failed)} of its example cases fail ({names})")
        self.tested = tested


class Contracts:
    """Access contracts. Use `name` for this member's contracts and `owner/name` for others.

    Example::

        if not member.contracts.test("rules.toml").failed:
            await member.contracts.deploy("rules.toml")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    def test(self, file: Path | str) -> Tested:
        """Compile a TOML contract file and run its example cases. Raises `InvalidContract`."""
        from node.authoring.files.rules.cases import run_cases
        from node.authoring.files.rules.rulesfile import check_rules, read_rules

        rules_file = read_rules(Path(file))
        compiled, problems = check_rules(rules_file)
        if problems or compiled is None:
            raise InvalidContract(Path(file), problems)
        return Tested(rules_file, compiled, tuple(run_cases(rules_file, compiled)))

    async def deploy(self, file: Path | str) -> Outcome:
        """Publish a contract, which decides requests from the next block on.

        Raises:
            InvalidContract: A condition is invalid.
            FailedCases: An example case fails.
        """
        rules = self._test_and_confirm(file, "the next block")
        return await self._session.submit("rules", "deploy", Deploy(rules))

    async def upgrade(self, file: Path | str, *, from_height: int | None = None) -> Outcome:
        """Publish a new version of one of this member's contracts. Raises the same errors as `deploy`.

        Args:
            file: The TOML contract file.
            from_height: The height at which the version takes effect. Defaults to the next block.
        """
        rules = self._test_and_confirm(file, "the next block" if from_height is None else f"height {from_height:,}")
        return await self._session.submit("rules", "upgrade", Upgrade(rules, Height(from_height or 0)))

    async def get(self, contract: str, *, version: int | None = None) -> dict[str, Any]:
        """Return a contract with its recent versions, or only `version`. Raises `DaemonRefused` if it is unknown."""
        full = self._session.full_name(contract)
        return await self._session.client.query(topics.CONTRACT, contract=full, version=version)

    async def list(self) -> dict[str, Any]:
        """List all organisations' contracts, with the ledger height at which they were read."""
        return await self._session.client.query(topics.CONTRACTS)

    def _test_and_confirm(self, file: Path | str, when: str) -> RuleSet:
        tested = self.test(file)
        if tested.failed:
            raise FailedCases(tested)
        rules = tested.file.rules
        rows = [(str(i), line.when, line.then.name.lower(), line.words) for i, line in enumerate(rules.lines, start=1)]
        rows.append(("0", "otherwise", rules.otherwise.then.name.lower(), rules.otherwise.words))
        subject = f"{rules.name} decides requests for {', '.join(rules.data)} from {when} on"
        self._session.confirm(Question(tuple(rows), subject, ("line", "when", "then", "reason")))
        return rules
