"""All declared findings. `docs/reference/findings.md` is generated from them."""

from typing import Final

from node.base.findings import ending, jobs, models, programs, scripts, sharing, studies, tables

TOPICS: Final = {
    "Tables and data sets": tables.DECLARED,
    "Jobs and their drafts": jobs.DECLARED,
    "Scripts: drafts, evaluations and exports": programs.DECLARED,
    "Scripts: training": scripts.DECLARED,
    "Models, forecasts and predictions": models.DECLARED,
    "Studies": studies.DECLARED,
    "Sharing, linkages and lending": sharing.DECLARED,
    "What remains after a stop, an opt-out or a deletion": ending.DECLARED,
}
DECLARATIONS: Final = {declaration.code: declaration for declared in TOPICS.values() for declaration in declared}
