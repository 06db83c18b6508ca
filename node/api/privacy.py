"""Privacy budgets of data sets."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.app.common.budgets import further_jobs, largest_epsilon
from node.ledger.contracts import privacy
from node.ml.accounting import DEFAULT_DELTA, cost_of, epsilon_of
from node.operator import Outcome, topics
from node.operator.privacy_shapes import LedgerBudget, PriorUse, PrivacyBudget

EPSILON_MIN, EPSILON_MAX = 0.01, 1000
DELTA_MIN, DELTA_MAX = 1e-30, 0.01
_ACTIVE = ("proposed", "preparing", "training")


class Privacy:
    """Privacy budgets, which limit what all training jobs together may reveal about a row of a data set.

    Use `name` for this member's data sets and `owner/name` for others. Budgets need protocol version 2.

    Example::

        await member.privacy.set_budget("patients", epsilon=8)
        (budget,) = await member.privacy.show("patients")
        print(budget["spent_epsilon"], budget["next_epsilon"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def show(self, name: str = "") -> list[PrivacyBudget]:
        """Return a data set's budget, or an empty list if it has none. Without `name`, list all, this member's first.

        That list omits the `charges` of other members' data sets. Raises `InvalidArgument` for an unknown data set.
        """
        session = self._session
        data = (await session.data_set(name))["data"] if name else ""
        budgets = await session.client.query(topics.PRIVACY_BUDGETS, data=data, org=session.settings.org)
        # Each conversion takes milliseconds, and the dashboard calls this on the daemon's event loop.
        return await asyncio.to_thread(lambda: [_in_epsilon(budget) for budget in budgets])

    async def charge_summary(self, job: str, data_set: str = "") -> str:
        """Say what approving a job with this data set ("" for a file) would charge; "" if privacy plays no part.

        Raises:
            DaemonRefused: The data set's budget does not allow the job.
        """
        data = self._session.full_name(data_set) if data_set else ""
        org = self._session.settings.org
        return await self._session.client.query(topics.PRIVACY_CHARGE, job=job, data=data, org=org)

    async def set_budget(self, name: str, *, epsilon: float, delta: float | None = None) -> Outcome:
        """Set or change the budget of one of this member's registered data sets.

        Args:
            name: The data set.
            epsilon: The guarantee for all charged jobs together, including past ones.
            delta: The δ of that guarantee. Defaults to the current budget's, or 1e-5.

        Raises:
            InvalidArgument: An argument is out of range, or jobs have already spent more than `epsilon`.
        """
        session, data = self._session, await self._own(name)
        current = next(iter(await self.show(data)), None)
        if delta is None:
            delta = DEFAULT_DELTA if current is None else current["delta"]
        if not EPSILON_MIN <= epsilon <= EPSILON_MAX:
            raise InvalidArgument(f"epsilon must be between {EPSILON_MIN} and {EPSILON_MAX}, not {epsilon:g}")
        if not DELTA_MIN <= delta <= DELTA_MAX:
            raise InvalidArgument(
                f"delta must be between {DELTA_MIN:g} and {DELTA_MAX}, not {delta:g}; choose well below 1 / rows"
            )
        limit, prior = cost_of(epsilon, delta), await session.client.query(topics.PRIVACY_PRIOR_USE, data=data)
        if limit < prior["spent"]:
            spent = epsilon_of(prior["spent"], delta)
            raise InvalidArgument(
                f"jobs have already spent ε = {spent:g} of {data} at δ = {delta:g}, so its budget cannot be lower; to "
                f"allow no further jobs, set it to {spent:.4f}"
            )
        rows = [("data", data), ("budget", f"ε = {epsilon:g}, δ = {delta:g}")]
        if current is not None:
            rows.append(("replaces", f"ε = {current['epsilon']:g}, δ = {current['delta']:g}"))
        rows.append(("remaining", further_jobs(largest_epsilon(limit - prior["spent"], delta))))
        rows.append(("effect", "Only private jobs may train on it. Keys and task results need your release."))
        session.confirm(Question((*rows, *(("warning", warning) for warning in _warnings(prior)))))
        call = privacy.SetBudget(data, limit, f"{delta:.16e}")
        outcome = await session.submit(privacy.NAME, "set-budget", call)
        return replace(outcome, notes=tuple(_warnings(prior)))

    async def remove_budget(self, name: str) -> Outcome:
        """Remove a budget and all its restrictions. What was spent still counts if a budget is set again."""
        data = await self._own(name)
        effect = "Any job may train on it, and members with a download or train grant receive its key."
        self._session.confirm(Question((("data", data), ("action", "remove the privacy budget"), ("effect", effect))))
        return await self._session.submit(privacy.NAME, "remove-budget", privacy.RemoveBudget(data))

    async def release_key(self, name: str, to: str) -> Outcome:
        """Let `to` fetch a data set under its grants, although the budget cannot limit what it does with the rows."""
        call = privacy.KeyRelease(await self._own(name), parse_org(to))
        effect = f"This shares the raw data: with a grant, {to} can fetch the rows, and the budget cannot bind it."
        self._session.confirm(Question((("data", call.data), ("key released to", to), ("effect", effect))))
        return await self._session.submit(privacy.NAME, "release-key", call)

    async def withhold_key(self, name: str, to: str) -> Outcome:
        """Undo `release_key`. This doesn't recall keys or rows that `to` has already received."""
        call = privacy.KeyRelease(await self._own(name), parse_org(to))
        return await self._session.submit(privacy.NAME, "withhold-key", call)

    async def _own(self, name: str) -> str:
        data = (await self._session.data_set(name))["data"]
        if (owner := data.partition("/")[0]) != self._session.settings.org:
            raise InvalidArgument(f"only its owner, {owner}, can change the privacy budget of {data}")
        return data


async def note_withheld_key(session: Session, data: str, recipient: str) -> None:
    """Tell the owner if a budget keeps a grant from releasing the data set's key."""
    for budget in await session.client.query(topics.PRIVACY_BUDGETS, data=data):
        if recipient not in budget["key_recipients"]:
            session.say(
                f"{data} has a privacy budget, so {recipient} cannot fetch it until you also run: "
                f"lepton privacy release-key {data} --to {recipient}"
            )


def _warnings(prior: PriorUse) -> Iterator[str]:
    if holders := prior["key_holders"]:
        yield f"The budget cannot bind members that already have the rows or a key: {', '.join(holders)}."
    for use in prior["uncharged_jobs"]:
        job = f"job {use['job'][:12]} ({use['name']})"
        if use["state"] in _ACTIVE:
            yield f"{use['org']} is left out of further rounds of {job}, which has not paid."
        else:
            yield f"The budget does not cover what the earlier {job} revealed."


def _in_epsilon(budget: LedgerBudget) -> PrivacyBudget:
    delta = budget["delta"]
    return {
        "data": budget["data"],
        "epsilon": epsilon_of(budget["limit"], delta),
        "delta": delta,
        "spent_epsilon": epsilon_of(budget["spent"], delta),
        "next_epsilon": largest_epsilon(budget["limit"] - budget["spent"], delta),
        "limit": budget["limit"],
        "spent": budget["spent"],
        "charges": [{**charge, "epsilon": epsilon_of(charge["cost"], delta)} for charge in budget["charges"]],
        "uncharged_jobs": budget["uncharged_jobs"],
        "key_holders": budget["key_holders"],
        "key_recipients": budget["key_recipients"],
    }
