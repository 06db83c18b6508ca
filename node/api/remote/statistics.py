"""Studies and queries on a server. Study files and tables are read on this machine, and rows never leave it."""

import builtins
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.analytics.data.cohort_choice import with_supported_cohorts
from node.api.errors import InvalidArgument
from node.api.remote.forwarding import RemoteSession, remote
from node.api.session import Question, run_in_thread
from node.api.shapes import Catalog, QuerySummary, StudySummary
from node.api.stats import Stats
from node.api.studies import Studies
from node.api.study.choice import plan_of
from node.base.findings.acceptance import accepting
from node.edge.rpc import Outcome

if TYPE_CHECKING:
    from node.app.authoring.files.studyfile import StudyFile

_COLUMN_CHANGES = (
    *("k", "disclosure", "epsilon"),
    *("levels", "numeric", "missing", "cuts", "time_grids", "derive", "dates", "ranges"),
)
_COHORT_CHANGES = ("cohort", "where", "complete", "exposures")


@remote("stats", inherits=("on_file", "rerun"))
class RemoteStats(Stats):
    """The queries of `Stats`, which the server asks. With `on_file`, they run on this machine."""


@remote("studies", inherits=("draft",))
class RemoteStudies(Studies):
    """The methods of `Studies`. An approval takes `data_set`, which is on the server."""

    _session: RemoteSession

    async def waiting(self) -> tuple[builtins.list[StudySummary], builtins.list[QuerySummary]]:
        waiting = await self._session.call("member.waiting")
        return waiting["studies"], waiting["queries"]

    async def propose(self, file: Path | str, *, accept: Sequence[str] = ()) -> Outcome:
        with accepting(accept):
            return await self._send("studies.propose", _read(file))

    async def amend(
        self,
        study: str = "",
        *,
        file: Path | str | None = None,
        data: Path | str | None = None,
        read_as: Sequence[str] = (),
        accept: Sequence[str] = (),
        **changes: Any,
    ) -> Outcome:
        with accepting(accept):
            if data is not None:
                return await self._amend_for(self._session.find_file(Path(data)), read_as, study, file, changes)
            if file is not None:
                return await self._send("studies.amend", _read(file), study=study, **changes)
            outcome: Outcome = await self._session.call("studies.amend", study=study, **changes)
        return outcome

    async def _send(self, method: str, content: "StudyFile", /, **arguments: Any) -> Outcome:
        """Call a method with the study's text. That lacks the file's comments, which may name rare values."""
        from node.app.authoring.files.studyfile import study_text

        # A server of the previous release would reject the newer keys of a draft.
        plan, notes = with_supported_cohorts(content.plan, await self._session.protocol())
        text = study_text(content.model_copy(update={"plan": plan}))
        outcome: Outcome = await self._session.call(method, text=text, **arguments)
        return replace(outcome, notes=(*outcome.notes, *notes))

    async def _catalog(self, word: str) -> Catalog:
        catalog: Catalog = await self._session.call("data.catalog", word=word)
        return catalog

    async def _amend_for(
        self, table: Path, read_as: Sequence[str], study: str, file: Path | str | None, options: dict[str, Any]
    ) -> Outcome:
        """Fit the plan to a table here, and send only the resulting study."""
        # Imported lazily: they load pyarrow.
        from node.analytics.data.amending import amend, fit_to_data
        from node.app.authoring.files.plan_changes import changes
        from node.tables import file_source
        from node.tables.read_as import parse_read_as

        details = await self.get(study)
        base = await self._renewed(details) if file is None else _read(file)
        plan = amend(base.plan, **{name: options.pop(name) for name in _COLUMN_CHANGES if name in options})
        plan, notes = await run_in_thread(partial(fit_to_data, plan, file_source(table), parse_read_as(read_as)))
        plan = amend(plan, **{name: options.pop(name) for name in _COHORT_CHANGES if name in options})
        changed = [] if details["plan"] is None else changes(plan_of(details), plan)
        if not changed and file is None:
            raise InvalidArgument("; ".join([f"{table} adds nothing to the plan, so nothing was proposed", *notes]))
        self._session.confirm(Question(tuple(changed), "the amendment", notes=tuple(notes)))
        amended = base.model_copy(update={"plan": plan})
        outcome = await self._send("studies.amend", amended, study=details["id"], **options)
        return replace(outcome, notes=(*notes, *outcome.notes))


def _read(file: Path | str) -> "StudyFile":
    """Raises `StudyFileError`."""
    from node.app.authoring.files.studyfile import read_study_file

    return read_study_file(Path(file))
