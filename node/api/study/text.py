"""Describes studies for the command line and the dashboard."""

from collections.abc import Sequence

from node.analytics.reports.numbers import share_text
from node.analytics.reports.private.envelope import WEIGHTING
from node.api.shapes import Study, StudyReview
from node.api.study.choice import short
from node.app.authoring.files.about_table import about_rows
from node.app.text.disclosures import EXACT_RISKS
from node.app.text.keep_until import day_before
from node.app.text.member_lists import LISTED_MAX
from node.app.text.study_text import study_state
from node.app.text.units import counted
from node.app.text.words import word
from node.base.messages import Message
from node.edge.rpc.actor import caller
from node.edge.rpc.study_shapes import StudyPrivacy
from node.learning.spec.privacy import describe_unit

HIDDEN_SITES_MIN = 3
WITHOUT_ALLOWED = Message.of(
    "You permanently allow the other owners to query the same tables without you, such as after you withdraw. "
    "Comparing those results with earlier ones reveals your sums, which can be a single row's values. Each study "
    "needs its own consent."
)
WITHOUT_FORBIDDEN = Message.of(
    "Once the study has had queries, the other owners may not query the same tables without you, even after you "
    "withdraw, because comparing the results can reveal your single rows."
)
WITHOUT_DENIED = Message.of(
    "{without_forbidden} To allow it, pass {--allow-without-me}.", without_forbidden=WITHOUT_FORBIDDEN
)
AMENDMENT_FORBIDDEN = Message.of(
    "Once the study has had queries, an amendment may leave you out only with your consent."
)
AFTER_WITHDRAWAL = Message.of(
    "If it is a guarded study that has had queries, the other owners need your consent to continue it without you. If "
    "it is also exclusive, they need that for any study of the same tables. Comparing the results can reveal your "
    "single rows. To allow it, pass {--allow-without-me}."
)
RISKS = (
    "An analyst that is no data owner gets only each query's result. Results together can reveal your rows' "
    "values: this is not differential privacy. An analyst who already knows some of your columns can combine "
    "permitted queries to compute another column for every row. Approve only analysts that you would trust with the "
    "rows.",
    "A data owner that modifies its daemon sees all pooled sums, including the small counts that a result hides. "
    "It can also send false counts to pass the rules on pooled rows.",
)
"""The dashboard translates these."""
_COMPLETE_CASES = Message.of("a query may also exclude the rows of a cohort that lack one of its columns")
_NOT_EXCLUSIVE = Message.of("no: its owners don't veto other studies of its tables")
_EXACT = Message.of("exact: the analysts could compute individual values")
_MASKS = Message.of("Masks hide your own sums, unless a query uses `site`, or you or the other owners lack rows.")
SMALL_COUNTS_PRINTED = Message.of("printed, even a count of 1")
SMALL_COUNTS_RISK = Message.finding(
    "small-counts-printed", "Results print every count, so a published table can show that only one person has a value."
)
WITHOUT_EXACT = Message.of(
    "The other owners may continue without you, such as after you withdraw. That reveals your sums."
)
PRIVATE_LIMITS = Message.of(
    "The noise is added at your site, so this holds even if all other members collude or modify their software. It "
    "doesn't cover the published count, how long your daemon takes to answer, or other uses of the same data. A person "
    "who is also in another owner's data is protected less."
)
WITHOUT_PRIVATE = Message.of(
    "The other owners may continue without you, such as after you withdraw. The guarantee still holds."
)


def state_text(state: str, reason: str) -> str:
    """A state with its reason. One such as "north refused: no consent" already names the state."""
    if reason.partition(":")[0].split()[1:] == [state]:
        return reason
    return ": ".join(filter(None, [state, reason]))


def term_rows(study: Study, offline: Sequence[str] = ()) -> list[tuple[str, str]]:
    """The study's terms and state, as labels and values. `offline` are the owners that cannot be reached."""
    plan = study["plan"] or {}
    rows = [
        ("id", study["id"]),
        ("purpose", study["purpose"]),
        *about_rows(study.get("about", {})),
        ("keep until", study.get("keep_until") or ""),
        ("state", state_text(study_state(study), study["reason"])),
        ("suspended or left", ", ".join(study["blocked"])),
        ("waiting for", ", ".join(study["awaited"])),
        ("offline", ", ".join(offline)),
        ("amends", short(study["amends"] or "")),
        ("proposer", study["proposer"]),
        ("data owners", _owners(study, offline)),
        ("your omitted columns", ", ".join(study["omitted"])),
        ("may be left out", _left_out(study)),
        ("exclusive", "" if plan.get("exclusive", True) else _NOT_EXCLUSIVE),
        ("analysts", ", ".join(study["analysts"])),
        ("automatic queries", ", ".join(study["kinds"]) or Message.of("none")),
        ("quota", f"{study['used']:,} of {study['quota']:,} queries used"),
        ("expires", day_before(study["expires_ms"])),
        ("disclosure", _EXACT if is_exact(study) else ""),
        ("smallest cell", _smallest_cell(study)),
        ("complete cases", _COMPLETE_CASES if plan.get("complete_cases") and not is_exact(study) else ""),
        ("small counts", SMALL_COUNTS_PRINTED if plan.get("print_small_counts") else ""),
        *(_privacy_rows(privacy) if (privacy := study.get("privacy")) else ()),
    ]
    return [(label, text) for label, text in rows if text]


def _smallest_cell(study: Study) -> str:
    plan = study["plan"] or {}
    if "k" not in plan or plan.get("disclosure") == "private":
        return ""
    if plan.get("per_site_rules") and not is_exact(study):
        return Message.of("{k} rows, at each site", k=plan["k"])
    return Message.of("{k} rows, on the sum", k=plan["k"])


def disclosures(study: Study, *, allows_without: bool = False) -> list[str]:
    """What the others learn if an owner approves the study, and allows queries without it or not."""
    has_terminal, count = caller().via == "command", f"{study['quota']:,}"
    end = (
        Message.of("run: {lepton study withdraw} {id}", id=short(study["id"]))
        if has_terminal
        else Message.of("withdraw from the study.")
    )
    lines = [
        Message.of(
            "Your daemon will answer up to {count} queries from {analysts} without asking. To end that, {end}",
            count=count,
            analysts=", ".join(study["analysts"]),
            end=end,
        ),
    ]
    if privacy := study.get("privacy"):
        return [*lines, *_guarantee(privacy), *([WITHOUT_PRIVATE] if len(study["owners"]) > 1 else [])]
    lines += map(word, EXACT_RISKS if is_exact(study) else RISKS)
    if (study["plan"] or {}).get("print_small_counts"):
        lines.append(SMALL_COUNTS_RISK)
    if len(study["owners"]) >= HIDDEN_SITES_MIN:
        lines.append(_MASKS)
    if len(study["owners"]) > 1:
        lines.append(_omission_text(study, allows_without=allows_without, has_terminal=has_terminal))
    return lines


def _omission_text(study: Study, *, allows_without: bool, has_terminal: bool) -> str:
    """Whether the other owners may query their tables without this one."""
    if is_exact(study):
        return WITHOUT_EXACT
    if allows_without:
        return WITHOUT_ALLOWED
    if not (study["plan"] or {}).get("exclusive", True):
        return AMENDMENT_FORBIDDEN
    return WITHOUT_DENIED if has_terminal else WITHOUT_FORBIDDEN


def _privacy_rows(privacy: StudyPrivacy) -> list[tuple[str, str]]:
    is_capped = privacy["remaining"] < privacy["limit"] - privacy["spent"]
    return [
        (
            "disclosure",
            Message.of(
                "private: ε = {epsilon:g}, δ = {delta:g} per {unit}",
                epsilon=privacy["epsilon"],
                delta=privacy["delta"],
                unit=describe_unit(privacy["unit"]),
            ),
        ),
        ("spent", f"{share_text(privacy['spent'] / privacy['limit'])} (ε = {privacy['epsilon_spent']:.3g})"),
        (
            "remaining",
            share_text(privacy["remaining_share"]) + (", limited by a data set's budget" if is_capped else ""),
        ),
    ]


def _guarantee(privacy: StudyPrivacy) -> list[str]:
    unit = privacy["unit"]
    protected = Message.of("any one row")
    caveat = Message.of("A person with several rows is protected less.")
    if unit is not None:
        protected = Message.of("all rows with any one value of {unit}", unit=unit)
        caveat = Message.of(
            "This protects persons only if {unit} identifies them in your data. In results, {weighting}.",
            unit=unit,
            weighting=word(WEIGHTING),
        )
    guarantee = Message.of(
        "All results together are differentially private, with ε = {epsilon:g} and δ = {delta:g}: noise limits what "
        "anyone can learn about {protected}. The smaller ε is, the stronger the protection. {caveat}",
        epsilon=privacy["epsilon"],
        delta=privacy["delta"],
        protected=protected,
        caveat=caveat,
    )
    return [guarantee, PRIVATE_LIMITS]


def is_exact(study: Study) -> bool:
    """Whether the study's results have neither noise nor the rules of a guarded study."""
    return (study["plan"] or {}).get("disclosure") == "exact"


def _left_out(study: Study) -> str:
    if len(study["owners"]) > LISTED_MAX and set(study["allow_without"]) == set(study["owners"]):
        return "any data owner: the others may query without it"
    return ", ".join(study["allow_without"])


def _owners(study: Study, offline: Sequence[str]) -> str:
    if len(study["owners"]) <= LISTED_MAX:
        return ", ".join(_owner(study, org) for org in study["owners"])
    late_first = sorted(study["owners"], key=lambda org: org in study["sites"] and org not in offline)
    listed = ", ".join(_owner(study, org) for org in late_first)
    total = counted(sum(site["rows"] for site in study["sites"].values()), _counted_noun(study))
    return f"{len(study['sites'])} of {len(study['owners'])} have approved, with {total}\n{listed}"


def _counted_noun(study: Study) -> str:
    privacy = study.get("privacy")
    return "person" if privacy and privacy["unit"] else "row"


def _owner(study: Study, org: str) -> str:
    noun = _counted_noun(study)
    return f"{org} ({counted(study['sites'][org]['rows'], noun)})" if org in study["sites"] else org


def published_facts(study: Study, review: StudyReview) -> tuple[tuple[str, str], ...]:
    """What an approval records on the ledger about the data."""
    if privacy := study.get("privacy"):
        return (("persons" if privacy["unit"] else "rows", f"{review['rows']:,}"),)
    return ("rows", f"{review['rows']:,}"), (
        "incomplete columns",
        ", ".join(review["incomplete"]) or Message.of("none"),
    )
