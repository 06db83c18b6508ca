"""The result of a statistical query."""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import Any

from node.analytics.reports import output
from node.analytics.reports.report import Report
from node.api.errors import InvalidArgument
from node.api.shapes import StudySummary
from node.app.text.data_versions import versions_json, versions_text


class StatsResult:
    """A query's result. It prints as text, and a notebook displays its tables and its figure."""

    id: str | None
    """The query's id; None for a local file or a dry run."""
    report: Report
    """The tables, facts, warnings and figure."""

    def __init__(
        self, report: Report, id: str | None = None, *, notes: Sequence[str] = (), page: Callable[[], str] | None = None
    ) -> None:
        warnings = (*report.warnings, *notes)
        self.id = id
        self.report = replace(report, warnings=warnings, json={**report.json, "id": id, "warnings": list(warnings)})
        self._page = page

    @property
    def json(self) -> dict[str, Any]:
        """The document that the command prints with `--json`. Hidden counts are null.

        `trimmed`, `dropped`, `uninformative` and `has_empty_site` say whether some site left out rows of the cohort.
        In an exact study, `exclusions` counts the rows by reason, and `persons` the values of each identifier.
        In a private one, `private` has the cost.
        `data_versions` has the `version` and `registered_ms` of each site that uses a registered data set.
        Two results of a guarded or exact study have the same `data_tag` only if no site's table changed between them.
        """
        return self.report.json

    def fitted(self) -> str:
        """Return the expression for a GLM's fitted values, to use in later queries. See docs/propensity.md."""
        if self.json.get("imputation") or self.json.get("meta_analysis"):
            raise InvalidArgument(
                "a fit with `impute` or `meta_analysis` has no fitted values; fit the model without that argument"
            )
        if self.id is None or self.json.get("kind") != "glm" or not self.json.get("converged"):
            raise InvalidArgument("fitted values need a `glm` that converged, in an exact study or `lepton.rehearse`")
        return f'fitted("{self.id[:8]}")'

    def text(self, width: int = 100) -> str:
        """Return the result as the command prints it."""
        return output.as_text(self.report, width=width)

    def html(self) -> str:
        """Return a self-contained page. If the query ran in a study, `lepton verify` can check it."""
        return output.render(self.report, "html").decode() if self._page is None else self._page()

    def save(self, path: Path | str) -> None:
        """Write or replace a file, in the format of its suffix: .csv, .xlsx, .svg, .html, .txt or .json.

        A CSV file is one rectangle: the facts are extra columns, and a `Table` column separates several tables. It
        lacks a model's covariance matrix, which an Excel file has as a sheet.
        """
        path = Path(path)
        require_savable(path)
        output.save(self.report, path, page=self.html() if output.format_of(path) == "html" else None)

    def to_pandas(self, table: int = 0) -> Any:
        """Return one of `report.tables` as a pandas data frame, with numbers at full precision. Needs pandas."""
        try:
            pandas = import_module("pandas")
        except ImportError as error:
            raise ImportError("to_pandas() needs pandas: run `pip install pandas`, or use `.json`") from error
        chosen = self.report.tables[table]
        return pandas.DataFrame([[cell.value for cell in row] for row in chosen.rows], columns=list(chosen.header))

    def __repr__(self) -> str:
        return self.text()

    def _repr_html_(self) -> str:
        return output.as_fragment(self.report)


def with_versions(report: Report, study: StudySummary) -> Report:
    """Add the version of each site's data set and its date, if any site has a registered one."""
    versions: dict[str, tuple[int, int | None] | None] = {}
    for org, site in study["sites"].items():
        number = site.get("version")
        versions[org] = None if number is None else (number, site["version_ms"])
    if not (text := versions_text(versions)):
        return report
    return replace(report, facts=(*report.facts, ("Data", text)), json=report.json | versions_json(versions))


def require_savable(path: Path) -> None:
    """Raise `AnalyticsError` or `InvalidArgument` if a result cannot be saved under this name."""
    output.format_of(path)
    if not path.parent.is_dir():
        raise InvalidArgument(f"cannot write {path}: there is no folder {path.parent}")
    if path.is_dir() or not os.access(path.parent, os.W_OK):
        raise InvalidArgument(f"cannot write {path}: it is a folder, or its folder is read-only")
