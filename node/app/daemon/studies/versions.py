"""Checks a study's data set against its other versions in studies, which the cohort-difference rule cannot see."""

from collections.abc import Iterable, Mapping, Sequence

from node.analytics.spec.names import listed
from node.analytics.worker.messages import Compared
from node.app.daemon.studies.table_uses import TableUse
from node.app.folder.selections import SelectedDataSet
from node.base.messages import Message
from node.ledger.contracts.studies import StudyView

UNCOMPARED = "versions-not-compared"
EXPOSURE = Message.finding(
    "exclusion-exposes-persons",
    "comparing new results with earlier ones can expose the excluded persons: that they were in your data, and "
    "their values. Dropping further rows doesn't prevent it. Approving accepts that",
)
_UNPROTECTED = Message.of("the cohort-difference rule does not apply across versions")


def versions_in_use(uses: Iterable[TableUse], data: str) -> list[SelectedDataSet]:
    """The versions of a data set in other studies."""
    versions = {}
    for use in uses:
        if isinstance(use.selection, SelectedDataSet) and use.selection.data == data:
            versions[use.selection.root] = use.selection
    return list(versions.values())


def why_too_similar(other: SelectedDataSet, compared: Compared, k: int, *, is_in_use: bool) -> str | None:
    """Why the approval must stop. `is_in_use` is whether another study already has the chosen version."""
    earlier = Message.of(
        "version {number} of {data}, which this or another study uses", number=other.number, data=other.data
    )
    remedy = Message.of("Approve with {data_set}", data_set=Message.remedy("data_set", f"{other.data}@{other.number}"))
    if compared.rows == 0:
        # Otherwise each of two versions in use would rule out the other.
        if is_in_use:
            return None
        return Message.of(
            "the study's rows are the same as in {earlier}, and {rule}. {advice}",
            earlier=earlier,
            rule=_UNPROTECTED,
            advice=remedy,
        )
    reveals = Message.of("from {earlier}, so the same query on both would reveal their values", earlier=earlier)
    if compared.rows < k:
        return Message.of(
            "fewer than {k} rows differ {risk}. {advice}, or wait until more rows have changed",
            k=k,
            risk=reveals,
            advice=remedy,
        )
    if columns := few_differing(compared.columns, k):
        omit = Message(" ").join(Message.remedy("omit", name) for name in columns)
        return Message.error(
            "versions-too-similar",
            "in {columns}, fewer than {k} rows differ {risk}. {advice}, or pass {omit}",
            columns=listed(columns),
            k=k,
            risk=reveals,
            advice=remedy,
            omit=omit,
        )
    return None


def version_warnings(versions: Sequence[tuple[SelectedDataSet, Compared]], k: int) -> list[str]:
    """What remains possible if the approval goes ahead: with the most similar version, and in small cohorts."""
    by_similarity = sorted(versions, key=lambda pair: pair[1].rows)
    shown = [*by_similarity[:1], *(pair for pair in by_similarity[1:] if few_differing(pair[1].cohorts, k))]
    return [_version_warning(other, compared, k) for other, compared in shown]


def _version_warning(other: SelectedDataSet, compared: Compared, k: int) -> str:
    warning = Message.finding(
        "other-version-in-use",
        "this or another study also uses version {version} of {data}, and {rule}. Comparing results reveals the sums "
        "of the {rows:,} rows that differ, and a row's values if it is alone in its group",
        version=other.number,
        data=other.data,
        rule=_UNPROTECTED,
        rows=compared.rows,
    )
    if cohorts := few_differing(compared.cohorts, k):
        warning += Message.of(". Fewer than {k} rows differ in these cohorts: {cohorts}", k=k, cohorts=listed(cohorts))
    return warning


def uncompared_warning(other: SelectedDataSet, reason: str, k: int) -> str:
    """For a version that was removed, or that cannot be read with this approval's options."""
    return Message.finding(
        UNCOMPARED,
        "cannot compare this data with version {version} of {data}, which another study uses ({reason}). "
        "Comparing results reveals the sums of the rows that differ, so approve only if at least {k} do",
        version=other.number,
        data=other.data,
        reason=reason,
        k=k,
    )


def lost_data_warnings(lost: Sequence[StudyView], k: int) -> list[str]:
    """For an amendment whose rows may differ from those that answered queries. `lost` versions have no record."""
    queried = [version for version in lost if version.asked]
    if not queried:
        return []
    template = (
        "cannot tell whether this is the data that answered study {study}: comparing results reveals the sums of "
        "the rows that differ, so approve it only if none or at least {k} do"
    )
    return [Message.finding(UNCOMPARED, template, study=queried[0].id.hex()[:8], k=k)]


def few_differing(differing: Mapping[str, int], k: int) -> list[str]:
    """The columns or cohorts in which 1 to k - 1 rows differ."""
    return [name for name, rows in differing.items() if 0 < rows < k]
