"""Studies: drafting, proposing, approving, amending and ending a statistical analysis plan."""

import builtins
import datetime
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.analytics.data.cohort_choice import with_supported_cohorts
from node.analytics.spec.derived import check_derived_protocol
from node.analytics.spec.plan import Plan
from node.api.accepting import takes_accept
from node.api.arguments import check_reason, parse_digest
from node.api.datasets.catalog import read_catalog
from node.api.datasets.column_names import check_declared_names
from node.api.datasets.local_data import find_data, with_encoding
from node.api.errors import InvalidArgument
from node.api.membership.about import confirm_about
from node.api.oversight.comments import commenting
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import Catalog, QuerySummary, Study, StudyReview, StudySummary
from node.api.study.approval import prepared_approval, submit_approval
from node.api.study.choice import current_study, file_of, latest_amendment, plan_of, short
from node.api.study.columns import stored_column_notes
from node.api.study.consent import give_consent, require_consent_possible, submit_consent
from node.api.study.refresh import TIMEOUT_S, refresh
from node.app.authoring.files.about_table import why_not_proposed
from node.app.text.open_studies import OPEN
from node.app.text.study_text import consent_refusal
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.read_hints import header_hints
from node.base.types import OrgId
from node.edge.rpc import AWAITS_SECOND, DaemonUnreachable, Outcome, topics
from node.edge.rpc.actor import caller
from node.edge.rpc.inbox_shapes import ids_of
from node.ledger.contracts import studies
from node.ledger.contracts.about import About, texts_of

if TYPE_CHECKING:
    from node.app.authoring.files.studyfile import StudyFile


@dataclass(frozen=True, slots=True)
class StudyDraft:
    """A study drafted from one site's rows, or from the catalog."""

    text: str
    """The study file, in TOML."""
    notes: tuple[str, ...]
    """What to review. They may name rare values, so keep them private."""


class Studies:
    """Studies, in which analysts run `member.stats` queries. See docs/statistics.md.

    Methods identify a study by its id or a unique prefix. Where that is optional, the default is the latest version of
    this member's only study.

    Example::

        Path("study.toml").write_text((await member.studies.draft("rows.csv")).text)
        proposed = await member.studies.propose("study.toml")
        await member.studies.approve(proposed.id, "rows.csv")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> builtins.list[StudySummary]:
        """List the 200 most recent studies, newest first."""
        return await self._session.client.query(topics.STUDIES)

    async def get(self, study: str = "") -> Study:
        """Return a study with its plan and its most recent queries."""
        id_ = await self._session.find("study", study or current_study(await self.list(), self._session.settings.org))
        return await self._session.client.query(topics.STUDY, study=id_.hex())

    async def file(self, study: str = "") -> str:
        """Return a study's file, to edit for `amend`."""
        from node.app.authoring.files.studyfile import study_text

        return study_text(file_of(await self.get(study)))

    async def waiting(self) -> tuple[builtins.list[StudySummary], builtins.list[QuerySummary]]:
        """Return the studies and the queries that wait for this member's operator."""
        client = self._session.client
        inbox = await client.inbox()
        study_ids = ids_of(inbox, "study")
        studies = [study for study in await client.query(topics.STUDIES) if study["id"] in study_ids]
        return studies, [await client.query(topics.QUERY, query=id_) for id_ in ids_of(inbox, "query")]

    @takes_accept
    async def draft(
        self,
        table: Path | str = "",
        *,
        from_catalog: str = "",
        name: str = "",
        owners: Sequence[str] = (),
        analysts: Sequence[str] = (),
        read_as: Sequence[str] = (),
        disclosure: str = "guarded",
        epsilon: float | None = None,
        delta: float | None = None,
        unit: str | None = None,
        ranges: Sequence[str] = (),
        accept_header: bool = False,
        accept: Sequence[str] = (),
    ) -> StudyDraft:
        """Draft a study without publishing it. Works without the daemon.

        Args:
            table: The file, or the name of a data set in the vault, from which to infer the columns, their missing
                codes and the cohorts.
            from_catalog: Instead of `table`, the `NAME` of the members' data sets, or one `OWNER/NAME`. No rows are
                read, so replace each "FILL IN" in the draft. See docs/catalog.md.
            name: The name that other members see.
            owners: The members with data. Defaults to all, or to those that have the data set `NAME`.
            analysts: The members that may query. Defaults to the proposer.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            disclosure: `guarded`, `exact` or `private`. See docs/disclosure.md and docs/private-studies.md.
                Review a private draft, and then set `confirmed_public = true` in it.
            epsilon: What all queries of a private study may spend together.
            delta: The δ of that guarantee. Defaults to 1e-5.
            unit: The column of person ids, if a private study is to protect persons instead of rows. Each of a
                person's n selected rows then counts 1/n.
            ranges: Public ranges for a private study, each as `COLUMN=LOW,HIGH`.
            accept_header: Accept column names that resemble the rows.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: loads pyarrow.
        from node.api.study.drafts import DraftRequest, draft_study

        read_as = (*read_as, *header_hints(accept_header))
        request = DraftRequest(
            table, from_catalog, name, owners, analysts, read_as, disclosure, epsilon, delta, unit, ranges
        )
        return StudyDraft(*await draft_study(self._session, request, self._catalog, _today()))

    @takes_accept
    async def propose(self, file: Path | str, *, accept: Sequence[str] = ()) -> Outcome:
        """Propose a study. The file's contents, except comments, become permanently visible to all members.

        The outcome's `id` is the study's, and its `notes` name the owners whose data sets lack a column.
        `accept` is as in `draft`. Raises `StudyFileError` if the file is invalid.
        """
        from node.app.authoring.files.studyfile import read_study_file

        study = await run_in_thread(partial(read_study_file, Path(file)))
        await self._check_names(study)
        plan, limits = await self._supported(study.plan)
        terms = await self._terms(study.model_copy(update={"plan": plan}), None)
        notes = await run_in_thread(partial(stored_column_notes, self._session.folder, study.plan, terms.owners))
        outcome = await self._propose(study.plan, terms, study.about.terms(study.keep_until), {})
        readers = self._session.readers_notes((*terms.owners, *terms.analysts))
        return replace(outcome, notes=(*outcome.notes, *limits, *notes, *readers))

    async def review(self, study: str, data: Path | str = "", **options: Any) -> StudyReview:
        """Check data against a study's plan, without approving it. The arguments are those of `approve`."""
        options.pop("allow_without_me", None)
        options.pop("comment", None)
        with accepting(options.pop("accept", ())):
            async with prepared_approval(self._session, await self.get(study), data, **options) as (review, _):
                return review

    async def approve(
        self,
        study: str,
        data: Path | str = "",
        *,
        data_set: str = "",
        basis: str = "",
        read_as: Sequence[str] = (),
        missing: Sequence[str] = (),
        real: Sequence[str] = (),
        omit: Sequence[str] = (),
        drop_incomplete: Sequence[str] = (),
        drop_undeclared: Sequence[str] = (),
        trim_cohorts: bool | None = None,
        include: Sequence[str] = (),
        allow_without_me: bool = False,
        accept: Sequence[str] = (),
        accept_exact: bool = False,
        follow: bool = False,
        comment: str = "",
    ) -> Outcome:
        """Approve a study as a data owner, after confirmation. The daemon then answers its queries without asking.

        An amendment's confirmation lists the changes since the last version that this member approved. Without data,
        it reuses that approval's options and exactly its data. Omitted columns stay omitted even with other data.
        A refresh instead takes the latest version of that data set.
        Without data, it also resumes a study that `data.exclude` has paused. That needs no transaction.

        Args:
            study: The study's id or a unique prefix.
            data: A table. One outside the member's folder is first encrypted into the vault,
                or copied unencrypted to `data/` if the vault cannot hold it, as on macOS.
            data_set: A data set in the vault, instead of `data`. `NAME@2` selects version 2; the default is the latest.
                A private study needs one with a privacy budget in the study's unit.
            basis: The id of the grant for another member's data set. Defaults to any valid grant.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            missing: This site's own missing codes, each as `COLUMN=CODE`.
            real: Values that only look like missing codes, or rare levels to publish, each as `COLUMN=VALUE`.
            omit: Columns that count as missing in every row.
            drop_incomplete: Columns whose rows with a missing value are dropped from the whole study.
            drop_undeclared: Columns whose rows with an undeclared level are dropped from the whole study.
            trim_cohorts: False vetoes a cohort that would isolate a few rows. By default, it loses a few more rows.
            include: Columns that an earlier approval omitted, and that queries may now use.
            allow_without_me: Permanently allow the other owners to query the same tables without this member.
                Comparing the results reveals its sums, which can be a single row's values.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
            accept_exact: Accept that the analysts could compute individual values. An exact study requires it.
            follow: Let the daemon approve refreshes of an exact study by itself, with later versions of this data
                set. Comparing versions reveals the changed rows. See docs/monthly.md.
            comment: A comment for this member's audit trail and its second approver.

        Raises:
            DaemonRefused: The data doesn't fit the plan, or has a suspected missing code that is neither declared nor
                confirmed, or is too similar to a version that another study uses, or was pooled with an owner that the
                study leaves out without its consent. The message lists each problem with its remedy.
        """
        details = await self.get(study)
        if allow_without_me:
            require_consent_possible(self._session, details)
        approval = prepared_approval(
            self._session,
            details,
            data,
            data_set=data_set,
            basis=basis,
            read_as=read_as,
            missing=missing,
            real=real,
            omit=omit,
            drop_incomplete=drop_incomplete,
            drop_undeclared=drop_undeclared,
            trim_cohorts=trim_cohorts,
            include=include,
            accept_exact=accept_exact,
            follow=follow,
        )
        with accepting(accept), commenting(comment):
            outcome = await submit_approval(self._session, details, approval, allow_without_me=allow_without_me)
        if allow_without_me and (consent := await submit_consent(self._session, details)).code == AWAITS_SECOND:
            return replace(outcome, notes=(*outcome.notes, consent.reason))
        return outcome

    @takes_accept
    async def amend(
        self,
        study: str = "",
        *,
        file: Path | str | None = None,
        data: Path | str | None = None,
        read_as: Sequence[str] = (),
        without: Sequence[str] = (),
        cohort: str | None = None,
        where: Sequence[str] = (),
        complete: Sequence[str] = (),
        levels: Sequence[str] = (),
        numeric: Sequence[str] = (),
        missing: Sequence[str] = (),
        cuts: Sequence[str] = (),
        time_grids: Sequence[str] = (),
        exposures: Sequence[str] = (),
        derive: Sequence[str] = (),
        dates: Sequence[str] = (),
        k: int | None = None,
        disclosure: str | None = None,
        ranges: Sequence[str] = (),
        epsilon: float | None = None,
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a new version of a study, which replaces it once all owners have approved that.

        It has a fresh quota, and another year if the study has expired. The outcome's `notes` list the changes.

        Args:
            study: The study's id or a unique prefix. Without `file`, the changes apply to its latest amendment.
            file: An edited study file. The other arguments apply to it.
            data: A table whose levels and resolutions to add, after confirmation. Not for a private study.
            read_as: Overrides for parsing `data`.
            without: Data owners to leave out. After any query of a guarded study, they must have consented.
            cohort: The name of a cohort to add.
            where: Its conditions, such as `age >= 65`.
            complete: The columns in which it has no missing values.
            levels: Levels to add, each as `COLUMN=LEVEL`.
            numeric: Categorical columns to make numeric.
            missing: Missing codes to add, each as `COLUMN=CODE`.
            cuts: New cut points, each as `COLUMN=18,40,65` or `COLUMN=FROM:TO:STEP`.
            time_grids: New survival times, in the same form.
            exposures: Columns to permit in `offset(log(column))`.
            derive: Columns to compute, each as `NAME = EXPRESSION`. See docs/derived-columns.md.
            dates: Date columns to add, which `derive` can use.
            k: The smallest number of rows in a cell or cohort, at least 3.
            disclosure: `guarded` or `exact`. Owners must accept a change to `exact`.
            ranges: Public ranges of numeric columns, each as `COLUMN=LOW,HIGH`.
            epsilon: A private study's new ε, which includes what it has spent.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        # Imported lazily: they load pyarrow.
        from node.analytics.data.amending import amend, fit_to_data
        from node.app.authoring.files.plan_changes import changes
        from node.app.authoring.files.studyfile import read_study_file
        from node.tables import file_source
        from node.tables.read_as import parse_read_as

        session, details = self._session, await self.get(study)
        notes: Sequence[str] = ()
        if file is None:
            named, details = details, await latest_amendment(details, await self.list(), session.settings.org, self.get)
            notes = () if details["id"] == named["id"] else (f"This builds on amendment {short(details['id'])}.",)
        base = await (self._renewed(details) if file is None else run_in_thread(partial(read_study_file, Path(file))))
        await self._check_names(base, () if details["plan"] is None else tuple(plan_of(details).columns))
        if strangers := [org for org in without if org not in (*base.owners, *details["owners"])]:
            raise InvalidArgument(f"{strangers[0]} is not a data owner; the owners are {', '.join(base.owners)}")
        owners = tuple(org for org in base.owners if org not in without)
        if without and not owners:
            raise InvalidArgument("a study needs at least one data owner")
        amend_plan = partial(amend, levels=levels, numeric=numeric, missing=missing, cuts=cuts, time_grids=time_grids)
        amend_plan = partial(amend_plan, derive=derive, dates=dates, ranges=ranges)
        plan = await run_in_thread(partial(amend_plan, base.plan, k=k, disclosure=disclosure, epsilon=epsilon))
        if data is not None:
            read_as = await with_encoding(session, data, read_as)
            async with find_data(session, data, shows_rows=False) as path:
                plan, added = await run_in_thread(partial(fit_to_data, plan, file_source(path), parse_read_as(read_as)))
            notes = (*notes, *added)
        plan = await run_in_thread(
            partial(amend, plan, cohort=cohort, where=where, complete=complete, exposures=exposures)
        )
        plan, limits = await self._supported(plan)
        notes = (*notes, *limits)
        terms = await self._terms(base.model_copy(update={"plan": plan, "owners": owners}), details["id"])
        exposed = [org for org in details["owners"] if org not in (*terms.owners, *details["allow_without"])]
        if exposed and details["used"]:
            reason = studies.consent_needed(parse_digest(details["id"], "study"), exposed)
            raise InvalidArgument(consent_refusal(reason))
        changed = [] if details["plan"] is None else changes(plan_of(details), plan)
        if data is not None:
            if not changed and file is None:
                raise InvalidArgument("; ".join([f"{data} adds nothing to the plan, so nothing was proposed", *notes]))
            parties = (*terms.owners, *terms.analysts)
            session.confirm(Question(tuple(changed), "the amendment", notes=tuple(notes), parties=parties))
        outcome = await self._propose(plan, terms, base.about.terms(base.keep_until), details.get("about", {}))
        amended = [Message.of("Amended {label}: {text}", label=label, text=text) for label, text in changed]
        return replace(outcome, notes=(*notes, *amended))

    @takes_accept
    async def refresh(self, study: str = "", *, timeout_s: float = TIMEOUT_S, accept: Sequence[str] = ()) -> Outcome:
        """Move a study to the latest version of each owner's data set, with unchanged terms. See docs/monthly.md.

        The outcome's `id` is that of the study's newest version. That is active unless an owner must still approve it,
        in which case the `notes` name those owners. Repeating the call proposes nothing until there is newer data.

        Args:
            study: The id of any version of the study, or a unique prefix.
            timeout_s: How many seconds to wait for the daemons of the owners that follow the study.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        return await refresh(self._session, await self.get(study), timeout_s)

    async def refuse(self, study: str, why: str) -> Outcome:
        """Refuse a proposed study as a data owner, which ends it. All members can read `why`."""
        check_reason(why)
        id_ = await self._session.find("study", study)
        outcome = await self._session.submit(studies.CONTRACT, "refuse", studies.Refuse(id_, why))
        return await self._noting_active_version(id_.hex(), outcome)

    async def withdraw(
        self, study: str, why: str = "", *, allow_without_me: bool = False, with_derived: bool = False
    ) -> Outcome:
        """End a study as a data owner or its proposer.

        Once it has had queries, the others may query the same tables without this member only with its consent.

        Args:
            study: The study's id or a unique prefix.
            why: The reason, which all members can read.
            allow_without_me: Give that consent permanently, also if the study has already ended. Comparing the results
                reveals this member's sums, which can be a single row's values.
            with_derived: Also stop the same members' use of the data sets that are derived from the study's data.
        """
        # Imported lazily: it loads every contract.
        from node.api.oversight.stopping import take_back

        check_reason(why)
        if allow_without_me:
            try:
                details = await self.get(study)
            except DaemonUnreachable:
                return _without_consent(await self.withdraw(study, why, with_derived=with_derived))
            require_consent_possible(self._session, details)
            if details["state"] not in OPEN and not with_derived:
                return await submit_consent(self._session, details)
            outcome = await self.withdraw(details["id"], why, with_derived=with_derived)
            if not outcome.final:
                return _without_consent(outcome)
            consent = await submit_consent(self._session, details)
            return replace(consent, notes=(*outcome.notes, *consent.notes))
        id_ = await self._session.find("study", study)
        call = studies.Withdraw(id_, why)
        outcome = await take_back(self._session, studies.CONTRACT, "withdraw", call, with_derived=with_derived)
        return await self._noting_active_version(id_.hex(), outcome)

    async def allow_without(self, study: str) -> Outcome:
        """Permanently allow a study's other owners to query the same tables without this member, after confirmation.

        Comparing the results reveals its sums, which can be a single row's values. The study goes on, or may have
        ended. The consent covers all its versions.
        """
        return await give_consent(self._session, await self.get(study))

    async def _catalog(self, word: str) -> Catalog:
        return await read_catalog(self._session, word)

    async def _noting_active_version(self, ended: str, outcome: Outcome) -> Outcome:
        """Say if the version that an ended amendment would have replaced still answers queries."""
        version = await self.get(ended) if outcome.final else None
        while version is not None and version["amends"] is not None:
            version = await self.get(version["amends"])
            if version["state"] == "active" and self._session.settings.org in version["owners"]:
                id_ = version["id"][:8]
                how = (
                    Message.of("run: {lepton study withdraw} {id}", id=id_)
                    if caller().via == "command"
                    else Message.of("withdraw from it.")
                )
                note = Message.of("The earlier version {id} is still active. To end it too, {how}", id=id_, how=how)
                return replace(outcome, notes=(*outcome.notes, note))
        return outcome

    async def _propose(
        self, plan: Plan, terms: studies.StudyTerms, about: About | None, published: dict[str, str]
    ) -> Outcome:
        """`published` is the `about` of the study that the terms amend."""
        if about is not None:
            texts = {name: text for name, text in texts_of(about).items() if published.get(name) != text}
            confirm_about(self._session, texts, (*terms.owners, *terms.analysts))
        if plan.disclosure == "private":
            private = studies.PrivateTerms(terms, studies.PrivacyLimit(plan.limit, plan.unit), about)
            return await self._session.submit(studies.CONTRACT, "propose-private", private)
        if about is None:
            return await self._session.submit(studies.CONTRACT, "propose", terms)
        return await self._session.submit(studies.CONTRACT, "propose-described", studies.DescribedTerms(terms, about))

    async def _check_names(self, study: "StudyFile", known: Sequence[str] = ()) -> None:
        if not study.accept_header:
            levels = {name: getattr(column, "levels", ()) for name, column in study.plan.columns.items()}
            await run_in_thread(partial(check_declared_names, self._session, levels, known))

    async def _supported(self, plan: Plan) -> tuple[Plan, tuple[str, ...]]:
        protocol = (await self._session.client.status())["protocol"]
        check_derived_protocol(plan, protocol)
        return with_supported_cohorts(plan, protocol)

    async def _terms(self, study: "StudyFile", amends: str | None) -> studies.StudyTerms:
        session = self._session
        members = [OrgId(org) for org in await session.require_members([*study.owners, *study.analysts])]
        terms = study.terms(members, session.settings.org_id, None if amends is None else parse_digest(amends, "study"))
        if refusal := studies.why_not_terms(terms, members, time_ms=time.time_ns() // 1_000_000):
            raise InvalidArgument(refusal.reason)
        if why := why_not_proposed(study.about.terms(study.keep_until), terms.expires_ms):
            raise InvalidArgument(why)
        return terms

    async def _renewed(self, study: Study) -> "StudyFile":
        """The study without former members, and with a new expiry if that has passed."""
        from node.app.authoring.files.studyfile import TERM

        file, members = file_of(study), await self._session.require_members(())
        return file.model_copy(
            update={
                "owners": tuple(org for org in file.owners if org in members),
                "analysts": tuple(org for org in file.analysts if org in members),
                "expires": file.expires
                if study["state"] != "expired" and file.expires >= _today()
                else _today() + TERM,
            }
        )


def _today() -> datetime.date:
    return datetime.datetime.now(datetime.UTC).date()


def _without_consent(outcome: Outcome) -> Outcome:
    note = Message.of(
        "{--allow-without-me} was not recorded; repeat the command when the daemon runs and the ledger advances."
    )
    return replace(outcome, notes=(*outcome.notes, note))
