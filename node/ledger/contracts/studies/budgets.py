"""The rules that tie a private study to its limit and to its owners' privacy budgets.

The ledger reads neither plans nor recipes, so it takes the limit, the unit and the costs from the payloads.
"""

from collections.abc import Iterable

from node.base.limits import GROUP_IDS, UNIT_CHARACTERS_MAX, is_unit
from node.base.types import OrgId
from node.ledger.contracts import privacy, training
from node.ledger.contracts.contract import Refusal, View
from node.ledger.contracts.studies.store import StudyView
from node.ledger.contracts.studies.types import Approval, PrivacyLimit, PrivateStudy
from node.ledger.contracts.training.data_rights import why_without_rows
from node.ledger.contracts.training.query_charges import account
from node.ledger.state import Readable


def why_not_limit(view: View, study: PrivateStudy) -> Refusal | None:
    """Why a version of a study cannot have this limit and unit, given what all versions have spent; None if it can."""
    limit, unit, paid = study.privacy.limit, study.privacy.unit, account(view.other(training.CONTRACT), study.origin)
    if not 1 <= limit <= privacy.LIMIT_MAX:
        return Refusal("bad-limit", f"The limit must be 1 to {privacy.LIMIT_MAX} millionths. Change `epsilon`.")
    if unit is not None and (unit == GROUP_IDS or not is_unit(unit)):
        return Refusal(
            "bad-unit",
            f"The unit must name a column other than {GROUP_IDS}, in 1 to {UNIT_CHARACTERS_MAX} printable characters.",
        )
    if paid.spent and paid.unit != unit:
        return Refusal(
            "spent-in-other-unit", "The study has spent in another unit, which cannot be converted. Keep its `unit`."
        )
    if paid.spent > limit:
        return Refusal("below-spent", "The study's queries have already spent more than that. Raise `epsilon`.")
    return None


def why_not_budgeted(
    ledger: Readable, used: tuple[training.Used, ...], org: OrgId, limit: PrivacyLimit
) -> Refusal | None:
    """Why the queries of a private study cannot be charged to this owner's data; None if they can."""
    # A row that is in two versions would have twice the sensitivity that the noise is calibrated for.
    if len(used) != 1:
        return Refusal(
            "no-budget",
            "A private study needs one registered data set with a privacy budget. Run `lepton data add` and "
            "`lepton privacy budget`, then approve with --dataset NAME.",
        )
    data = used[0].data
    if privacy.budget(ledger, data) is None:
        options = "--epsilon EPSILON" + ("" if limit.unit is None else " --unit COLUMN")
        return Refusal(
            "no-budget", f"{data} has no privacy budget. Its owner can run: lepton privacy budget {data} {options}"
        )
    if privacy.unit_of(ledger, data) != limit.unit:
        return Refusal(
            "other-unit", f"The study's privacy unit differs from the budget's; see: lepton privacy show {data}"
        )
    return why_without_rows(ledger, used[0], org)


def why_shared(used: tuple[training.Used, ...], others: Iterable[Approval]) -> Refusal | None:
    """Why a data set may not join these approvals: each query would reveal its rows twice, beyond the study's limit."""
    for other in others:
        if {dataset.data for dataset in used} & {dataset.data for dataset in other.used}:
            return Refusal("same-data", f"{other.org} has approved the study with this data set. Use other data.")
    return None


def why_not_paid(view: View, study: PrivateStudy, approvals: Iterable[Approval], cost: int) -> Refusal | None:
    """Why a query of an active study cannot have this cost; None if it can."""
    if cost < 1:
        return Refusal("bad-cost", "A query of a private study must spend a part of its limit.")
    if account(view.other(training.CONTRACT), study.origin).spent + cost > study.privacy.limit:
        return Refusal(
            "over-limit", "The query would exceed the study's ε. Spend less, or amend the study to raise it."
        )
    for dataset in (dataset for approval in approvals for dataset in approval.used):
        if cost > privacy.remaining(view.ledger, dataset.data):
            return Refusal(
                "over-budget", f"The query would overdraw a privacy budget; see: lepton privacy show {dataset.data}"
            )
    return why_not_limit(view, study)


def remaining(ledger: Readable, study: StudyView) -> int:
    """The largest cost that the study's limit, and the budgets of its approvals so far, allow for a query."""
    if study.privacy is None:
        return 0
    budgets = (privacy.remaining(ledger, dataset.data) for approval in study.approvals for dataset in approval.used)
    return max(0, min([study.privacy.limit - study.spent, *budgets]))
