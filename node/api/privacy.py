"""Privacy budgets of data sets."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from difflib import get_close_matches

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.oversight.permit_notes import changed_work, reach_of, unprivate_work, work_users
from node.api.oversight.stop_notes import sent_files
from node.api.oversight.stopping import locate, take_back
from node.api.session import Question, Session, run_in_thread
from node.app.consent.datasets.whereabouts import Whereabouts
from node.app.consent.entries.shown import ADOPTED
from node.app.consent.entries.stops import is_own_unit
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_versions
from node.app.text.budgets import DELTA_MAX, DELTA_MIN, further_jobs, largest_epsilon
from node.app.text.words import word
from node.base.limits import GROUP_IDS, UNIT_CHARACTERS_MAX, is_unit
from node.base.messages import Message
from node.base.ml.accounting import DEFAULT_DELTA, cost_of, epsilon_of
from node.base.types import data_owner
from node.core.permits import Journal, Kind, Name
from node.core.permits.journal import data_account
from node.edge.rpc import DaemonUnreachable, Outcome, topics
from node.edge.rpc.data_shapes import DataSet
from node.edge.rpc.privacy_shapes import LedgerBudget, PriorUse, PrivacyBudget
from node.learning.spec.privacy import counted_noun, describe_unit
from node.ledger.contracts import privacy, sharing

EPSILON_MIN, EPSILON_MAX = 0.01, 1000
_ACTIVE = ("proposed", "preparing", "training")


class Privacy:
    """Privacy budgets, which limit what training jobs and private studies together may reveal about a row or a person.

    Use `name` for this member's data sets and `owner/name` for others.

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
        return await asyncio.to_thread(lambda: [self._with_own_holders(_in_epsilon(budget)) for budget in budgets])

    async def holders(self, name: str) -> dict[str, list[str]]:
        """Return the members that got a data set's rows or a key from this member, whether or not it has a budget.

        They are listed under the data set that they got, which may be a descendant or a copy of this one.
        """
        data = (await self._session.data_set(name))["data"]
        return await run_in_thread(lambda: self._holders(data))

    async def copies(self, name: str) -> list[str]:
        """Return warnings about the copies of a data set in this member's vault, tasks and jobs."""
        session = self._session
        data = (await session.data_set(name))["data"]
        return await run_in_thread(lambda: list(_copy_warnings(session, locate(session, [data]))))

    async def charge_summary(self, job: str, data_set: str = "") -> str:
        """Say what approving a job with this data set ("" for a file) would charge; "" if privacy plays no part.

        Raises:
            DaemonRefused: The data set's budget does not allow the job.
        """
        data = self._session.full_name(data_set).partition("@")[0] if data_set else ""
        org = self._session.settings.org
        return await self._session.client.query(topics.PRIVACY_CHARGE, job=job, data=data, org=org)

    async def set_budget(
        self, name: str, *, epsilon: float, delta: float | None = None, unit: str | None = None
    ) -> Outcome:
        """Set or change the budget of one of this member's registered data sets. Lowering it needs no daemon.

        Args:
            name: The data set.
            epsilon: The guarantee for all charged jobs and queries together, including past ones.
            delta: The δ of that guarantee. Defaults to the current budget's, or 1e-5.
            unit: The column that identifies a person. The budget then covers all of a person's rows, and jobs must
                have this `[privacy] unit`. Defaults to the unit of the current budget or of past spending, or to rows.

        Raises:
            InvalidArgument: An argument is out of range, the data set has no column `unit`, or jobs have already spent
                more than `epsilon`, or anything in another unit.
        """
        session, data = self._session, await self._own(name)
        # The defaults come from the journal, because the ledger's δ or unit could make the same ε mean less.
        reach = await run_in_thread(lambda: reach_of(session.folder))
        journal = reach.journal
        users = work_users(reach)
        own = journal.budget(data)
        if delta is None:
            delta = DEFAULT_DELTA if own is None or own.terms == ADOPTED else float(own.options or DEFAULT_DELTA)
        prior = await self._prior_use(journal, data, epsilon, delta, unit)
        places = await run_in_thread(lambda: locate(session, [data]))
        prior["key_holders"] = _members(dict(places.holders))
        warnings = [*_warnings(prior), *_copy_warnings(session, places)]
        if unit is not None:
            data_set = await session.data_set(data)
            if own is None or not unit == own.unit == prior["unit"]:
                _check_unit(unit, data_set, prior)
            warnings += _size_warnings(data_set)
        new_unit = unit or prior["unit"]
        if new_unit != unit and not is_own_unit(journal, data, new_unit):
            raise InvalidArgument(
                Message.of(
                    "the ledger counts {data} per {unit}, but this member has no record of that "
                    "choice; if that column identifies your persons, confirm it with {--unit}",
                    data=data,
                    unit=describe_unit(new_unit),
                )
            )
        _check_range(epsilon, delta, new_unit)
        limit = cost_of(epsilon, delta)
        if limit < prior["spent"]:
            spent = epsilon_of(prior["spent"], delta)
            raise InvalidArgument(
                Message.of(
                    "jobs and queries have already spent ε = {spent:g} of {data} at δ = {delta:g}, so its budget "
                    "cannot be lower; to allow no further jobs, set it to {spent:.4f}. To stop running ones too: "
                    "{lepton permit stop} {id}",
                    spent=spent,
                    data=data,
                    delta=delta,
                    id=Name.of(Kind.BUDGET, data).id[:12],
                )
            )
        rows = [("data", data), ("budget", _guarantee(epsilon, delta, new_unit))]
        if own is not None and own.limit:
            rows.append(("replaces", _guarantee(epsilon_of(own.limit, delta), delta, own.unit)))
        elif own is not None:
            warnings.append("This undoes the stop of the budget, so its jobs and studies can use the data set again.")
        rows.append(("remaining", further_jobs(largest_epsilon(limit - prior["spent"], delta))))
        rows.append(("effect", _effect(new_unit)))
        if stopped := unprivate_work(journal, data, users):
            rows.append(("stops", Message(", ").join(stopped)))
        if derived := [each.partition("/")[2] for each in places.descendants]:
            warnings.append(
                Message.of(
                    "This stops the jobs, studies, tasks and fetches of what is derived from it: {derived}.",
                    derived=", ".join(derived),
                )
            )
        session.confirm(Question((*rows, *(("warning", warning) for warning in warnings))))
        call = privacy.SetBudget(data, limit, f"{delta:.16e}")
        if new_unit is None:
            outcome = await session.submit(privacy.NAME, "set-budget", call)
        else:
            outcome = await session.submit(privacy.NAME, "set-person-budget", privacy.SetPersonBudget(call, new_unit))
        kept = [Message.of("The budget remains per {unit}.", unit=describe_unit(new_unit))] if new_unit != unit else []
        changes = changed_work(users, await run_in_thread(lambda: reach_of(session.folder)))
        return replace(outcome, notes=(*outcome.notes, *kept, *warnings, *changes))

    async def remove_budget(self, name: str) -> Outcome:
        """Remove a budget and all its restrictions. What was spent, and its unit, still count for a later budget."""
        data = await self._own(name)
        effect = "Any job may train on it, and members with a download or train grant receive its key."
        self._session.confirm(Question((("data", data), ("action", "remove the privacy budget"), ("effect", effect))))
        return await self._session.submit(privacy.NAME, "remove-budget", privacy.RemoveBudget(data))

    async def release_key(self, name: str, to: str) -> Outcome:
        """Let `to` fetch a data set under its grants, although the budget cannot limit what it does with the rows."""
        call = privacy.KeyRelease(await self._own(name), parse_org(to))
        effect = f"This shares the raw data: with a grant, {to} can fetch the rows, and the budget cannot bind it."
        self._session.confirm(
            Question((("data", call.data), ("key released to", to), ("effect", effect)), parties=(to,))
        )
        return await self._session.submit(privacy.NAME, "release-key", call)

    async def withhold_key(self, name: str, to: str, *, with_derived: bool = False) -> Outcome:
        """Undo `release_key`. This doesn't recall keys or rows that `to` has already received.

        `with_derived` also stops the same members' use of the data sets that are derived from its data.
        """
        call = privacy.KeyRelease(await self._own(name), parse_org(to))
        return await take_back(self._session, privacy.NAME, "withhold-key", call, with_derived=with_derived)

    def _holders(self, data: str) -> dict[str, list[str]]:
        return dict(locate(self._session, [data]).holders)

    def _with_own_holders(self, budget: PrivacyBudget) -> PrivacyBudget:
        """Only the owner knows which keys have left, and what is derived from its data. Blocks."""
        if data_owner(budget["data"]) != self._session.settings.org:
            return budget
        holders = self._holders(budget["data"])
        return {**budget, "key_holders": _members(holders), "holders": holders}

    async def _prior_use(self, journal: Journal, data: str, epsilon: float, delta: float, unit: str | None) -> PriorUse:
        """What a new budget meets. Without the daemon, the journal says that, but only for a lower limit."""
        try:
            return await self._session.client.query(topics.PRIVACY_PRIOR_USE, data=data)
        except DaemonUnreachable as error:
            _check_range(epsilon, delta, unit)
            own = journal.budget(data)
            if own is None or unit not in (None, own.unit) or cost_of(epsilon, delta) > (own.limit or 0):
                advice = "Without the daemon, you can only lower an existing budget, in the same unit."
                raise DaemonUnreachable(Message.of("{error}\n{advice}", error=error, advice=advice)) from error
            spent = journal.total(data_account(data))
            return {"spent": spent, "unit": own.unit, "key_holders": [], "uncharged_jobs": []}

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
                Message.of(
                    "{data} has a privacy budget, so {recipient} cannot fetch it until you also run: "
                    "{lepton privacy release-key} {data} --to {recipient}",
                    data=data,
                    recipient=recipient,
                )
            )


def _copy_warnings(session: Session, places: Whereabouts) -> Iterator[str]:
    stored = stored_versions(Folder(session.folder), session.settings.org_id)
    if copies := [data for data in places.copies if data.partition("/")[2] in stored]:
        yield Message.of(
            "A budget on {data} does not prevent the sharing of its copies, or any use of what was derived "
            "from them: {copies}. Remove those, or give them budgets too.",
            data=places.named[0],
            copies=", ".join(copies),
        )
    yield from sent_files(places)


def _members(holders: dict[str, list[str]]) -> list[str]:
    return sorted({org for orgs in holders.values() for org in orgs})


def _check_range(epsilon: float, delta: float, unit: str | None) -> None:
    if not EPSILON_MIN <= epsilon <= EPSILON_MAX:
        raise InvalidArgument(
            Message.of(
                "epsilon must be between {low} and {high}, not {epsilon:g}",
                low=EPSILON_MIN,
                high=EPSILON_MAX,
                epsilon=epsilon,
            )
        )
    if not DELTA_MIN <= delta <= DELTA_MAX:
        raise InvalidArgument(
            Message.of(
                "delta must be between {low:g} and {high}, not {delta:g}; choose well below 1 / {counted}",
                low=DELTA_MIN,
                high=DELTA_MAX,
                delta=delta,
                counted=word(counted_noun(unit)),
            )
        )


def _check_unit(unit: str, data_set: DataSet, prior: PriorUse) -> None:
    data = data_set["data"]
    if unit == GROUP_IDS:
        raise InvalidArgument(
            Message.of(
                "{unit} is a function in the proposer's program, so a budget cannot rely on it; name the id column",
                unit=unit,
            )
        )
    if not is_unit(unit):
        raise InvalidArgument(
            Message.of("the unit must name a column, in 1 to {limit} printable characters", limit=UNIT_CHARACTERS_MAX)
        )
    columns = [column["name"] for column in (data_set["description"] or {}).get("columns", ())]
    # The ledger lists only the first columns of a very wide table.
    if 0 < len(columns) < sharing.COLUMNS_MAX and unit not in columns:
        (closest,) = get_close_matches(unit, columns, n=1, cutoff=0)
        raise InvalidArgument(
            Message.of("{data} has no column {unit}; did you mean {closest}?", data=data, unit=unit, closest=closest)
        )
    if prior["spent"] and unit != prior["unit"]:
        raise InvalidArgument(
            Message.of(
                "jobs were charged to {data} per {earlier}, which cannot be converted to a guarantee "
                "per {unit}. For a budget that covers only future jobs, add the data under another name",
                data=data,
                earlier=describe_unit(prior["unit"]),
                unit=describe_unit(unit),
            )
        )


def _guarantee(epsilon: float, delta: float, unit: str | None) -> str:
    guarantee = f"ε = {epsilon:g}, δ = {delta:g}"
    if unit is None:
        return guarantee
    return Message.of("{guarantee} per {unit}", guarantee=guarantee, unit=describe_unit(unit))


def _effect(unit: str | None) -> str:
    if unit is None:
        return Message.of("Only private jobs and studies may use it. Keys and task results need your release.")
    return Message.of(
        "Only private jobs and studies with this unit may use it. Keys and task results need your release."
    )


def _size_warnings(data_set: DataSet) -> Iterator[str]:
    if (description := data_set["description"]) is not None:
        yield Message.of(
            "The budget does not cover the data set's size ({size:,} bytes), which is on the "
            "ledger and lets members estimate its number of rows.",
            size=description["plain_bytes"],
        )


def _warnings(prior: PriorUse) -> Iterator[str]:
    if holders := prior["key_holders"]:
        yield Message.of(
            "The budget cannot bind members that already have the rows or a key: {orgs}.", orgs=", ".join(holders)
        )
    for use in prior["uncharged_jobs"]:
        job = Message(word("job"), f" {use['job'][:12]} ({use['name']})")
        if use["state"] in _ACTIVE:
            yield Message.of(
                "{org} is left out of further rounds of {job}, which has not paid.", org=use["org"], job=job
            )
        else:
            yield Message.of("The budget does not cover what the earlier {job} revealed.", job=job)


def _in_epsilon(budget: LedgerBudget) -> PrivacyBudget:
    delta = budget["delta"]
    shown: PrivacyBudget = {
        "data": budget["data"],
        "epsilon": epsilon_of(budget["limit"], delta),
        "delta": delta,
        "spent_epsilon": epsilon_of(budget["spent"], delta),
        "next_epsilon": largest_epsilon(budget["limit"] - budget["spent"], delta),
        "limit": budget["limit"],
        "spent": budget["spent"],
        "unit": budget.get("unit"),
        "charges": [{**charge, "epsilon": epsilon_of(charge["cost"], delta)} for charge in budget["charges"]],
        "uncharged_jobs": budget["uncharged_jobs"],
        "key_holders": budget["key_holders"],
        "key_recipients": budget["key_recipients"],
    }
    if "own_limit" in budget:
        shown["own_limit"] = budget["own_limit"]
        shown["own_spent"] = budget["own_spent"]
        own_remaining = max(budget["own_limit"] - budget["own_spent"], 0)
        shown["next_epsilon"] = min(shown["next_epsilon"], largest_epsilon(own_remaining, delta))
    return shown
