"""What the audit trail says about a transaction or a use of data, according to the ledger and the approvals' records.

The daemon records these facts as they happen. A report derives the same ones for what the trail lacks, and recognises
the recorded ones by their field `ref`. A use's field `basis` has the ids of the approvals or grants that permitted it.
"""

import json
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from node.analytics.errors import AnalyticsError
from node.analytics.spec.recipe import decode_recipe
from node.analytics.spec.validation import Validate
from node.app.consent.entries.linkages import choices_of, shown_linkage
from node.app.consent.kinds.registry import NOUNS, method_of
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.app.consent.lifecycle.withdrawals import withdrawal_of
from node.app.folder.audit_trail import call_ref
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.app.text.timestamps import until_text
from node.base.crypto import digest
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import Kind, Name
from node.learning.spec.job import JobSpec
from node.ledger.audit import payload_of
from node.ledger.contracts import access, agreements, linkages, sharing, studies, tasks, training
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView

Fields = dict[str, Any]

BY_FOLLOWING: Final = "study-approved-by-following"
"""The event of a refresh that the daemon approves by itself."""
FETCH_REQUESTED: Final = "fetch-requested"
"""The event of a fetch on the ledger. A report shows it as `FETCHED` if the journal confirms it."""
FETCHED: Final = "fetched-by-another-member"
_COPIED: Final = {
    **{name: name for name in ("name", "purpose", "version", "protocol", "unit", "participants", "amends")},
    **{"title": "name", "why": "reason", "recipient": "org", "holder": "org", "commitment": "fingerprint"},
}
"""A payload's attributes, and the fields that they become."""


class Fact(NamedTuple):
    """The arguments of `AuditTrail.record`."""

    event: str
    fields: Fields


@dataclass(frozen=True, slots=True)
class Facts:
    """Describes what happens at the member `org`. Methods read small files, and raise nothing if those are missing."""

    org: OrgId
    folder: Folder
    state: StateReader
    is_past: bool = False
    """Whether the facts are derived afterwards, when an approval's record may have changed."""

    def call(self, contract: str, method: str, payload: bytes) -> Fact:
        """A transaction of this member, which may be malformed."""
        name, call = f"{contract}.{method}", payload_of(contract, method, payload)
        event = method_of(contract, method).event
        fields: Fields = {"ref": call_ref(contract, method, payload)}
        if not event or call is None:
            event, fields["method"] = "transaction-sent", name
        # Variants of a method wrap its payload.
        while inner := next(
            filter(None, (getattr(call, part, None) for part in ("proposal", "terms", "budget"))), None
        ):
            call = inner
        fields |= {field: value for part, field in _COPIED.items() if (value := getattr(call, part, None))}
        fields |= self._subject(call) | _terms(call)
        if name == "sharing.register" and call is not None:
            fields["data"] = f"{self.org}/{fields.pop('name', '')}"
        if name == "rules.upgrade" and call is not None:
            # It also ends the rules for the data sets that it no longer lists.
            dropped = sorted(set(self._ruled_data(call.rules.name)).difference(fields["data"]))
            fields["data"] = sorted({*fields["data"], *dropped})
            if withdrawal_of(contract, method, payload) is not None:
                event = "access-rules-closed"
            elif dropped:
                fields["rules_closed_for"] = dropped
        if isinstance(call, studies.Refresh):
            # The version and its fingerprint are those that it replaces.
            fields = {key: value for key, value in fields.items() if key in ("ref", "name", "purpose")}
            fields["amends"] = call.study
        if isinstance(call, studies.Ask):
            fields |= {"org": self.org, "question": _question(call.recipe)}
            if (validated := _validated(call.recipe)) is not None:
                fields["data"] = self._job_data(validated).get("data")
        event = event.replace("job", "query") if "query" in fields else event
        if event in ("query-asked", "query-refused", "query-cancelled"):
            # These would suggest that rows were read.
            fields = {key: value for key, value in fields.items() if key not in ("version", "fingerprint")}
        return Fact(event, fields)

    def query(self, query: JobView) -> Fact:
        """A query that reads this member's data."""
        fields = self._job(query)
        validated, resumption = (
            _validated(query.terms.recipe),
            resumption_id(fields["study"].hex(), fields.get("version")),
        )
        basis = [validated, query.id] if validated else [query.study, resumption, query.id]
        return Fact("query-answered", {"ref": query.id.hex(), **fields, "basis": basis})

    def job(self, job: JobView) -> Fact:
        """A job that trains or evaluates a model on this member's data."""
        event = "used-for-evaluation" if JobSpec.of(job).is_evaluation else "used-for-training"
        return Fact(event, {"ref": job.id.hex(), **self._job(job), "basis": [job.id]})

    def task(self, id_: Digest, data: str, version: int | None = None) -> Fact:
        """A task that reads one of this member's data sets."""
        task = tasks.task(view(self.state, tasks.NAME), id_)
        assert task is not None, "only tasks on the ledger run"
        bases = [source.basis for source in task.terms.sources if source.data == data and source.basis]
        ref = digest("lepton/audit", id_, data.encode()).hex()[:32]
        fields = {"task": id_, "name": task.terms.name, "purpose": task.terms.purpose, "org": task.owner}
        return Fact("used-by-task", {"ref": ref, **fields, "data": data, "version": version, "basis": bases})

    def fetch(self, id_: Digest, fetch: Fetched) -> Fact:
        """Another member's attempt to download this member's data."""
        fields = {**self.grant(fetch.basis), "version": fetch.version, "basis": [fetch.basis]}
        return Fact(FETCH_REQUESTED, {"ref": id_.hex(), **fields})

    def approved_data(self, id_: Digest, approval: Any) -> Fields:
        """The file or data set of this member's approval of a job or study; empty if `approval` is None."""
        if approval is None:
            return {}
        fields: Fields = {"fingerprint": approval.data}
        with suppress(LearnerError, OSError):
            selection = read_selection(self.folder, id_, approval.data)
            if isinstance(selection, SelectedDataSet) and selection.root not in (None, approval.data):
                # The study has resumed on a version without excluded persons, and the ledger doesn't say when.
                current = {} if self.is_past else {"version": selection.number, "fingerprint": selection.root}
                return {"data": selection.data, **current}
            if isinstance(selection, SelectedDataSet):
                fields |= {"data": selection.data, "version": selection.number}
            elif selection is not None:
                fields["data"] = str(Path(selection.path))
        for used in approval.used[:1]:
            fields |= {"data": used.data, "version": used.version}
        return fields

    def grant(self, id_: Digest) -> Fields:
        """A request for access, or an authorization."""
        if (basis := access.basis(self.state, id_)) is None:
            return {"grant": id_}
        operation = "any"
        if basis.operation is not None:
            operation = ", ".join(access.operation_names(access.terms_of(self.state, basis).operations))
        fields = {"data": basis.data, "org": basis.recipient, "purpose": basis.purpose or None}
        return {"grant": id_, **fields, "operation": operation}

    def parent(self, id_: str) -> str:
        """The id of a query's study, or of the study that an amendment with this owner replaces; otherwise empty."""
        if not re.fullmatch("[0-9a-f]{64}", id_):
            return ""
        key = Digest(bytes.fromhex(id_))
        if query := training.job(view(self.state, training.CONTRACT), key):
            return (query.study or b"").hex()
        study = studies.study(view(self.state, studies.CONTRACT), key)
        if study is not None and self.org in study.terms.owners:
            return (study.terms.amends or b"").hex()
        return ""

    def version_numbers(self, data: str) -> dict[str, int | None]:
        """A data set's version numbers by fingerprint; None for one that was registered more than once."""
        numbers: dict[str, int | None] = {}
        for version in sharing.versions(view(self.state, sharing.NAME), data):
            fingerprint = version.commitment.hex()
            numbers[fingerprint] = None if fingerprint in numbers else version.number
        return numbers

    def _subject(self, call: Any) -> Fields:
        """What a payload refers to."""
        approval = call if isinstance(call, training.Approve | studies.Approve) else None
        if (id_ := getattr(call, "study", None)) is not None:
            study = studies.study(view(self.state, studies.CONTRACT), id_)
            if study is None:
                return {"study": id_}
            data = self.approved_data(id_, approval or study.approval_of(self.org))
            return {
                "study": id_,
                "name": study.terms.name,
                "purpose": study.terms.purpose,
                "org": study.proposer,
            } | data
        if (id_ := getattr(call, "job", None)) is not None:
            job = training.job(view(self.state, training.CONTRACT), id_)
            return {"job": id_} if job is None else self._job(job, approval)
        if (id_ := getattr(call, "request", None) or getattr(call, "basis", None)) is not None:
            return self.grant(id_)
        if (id_ := getattr(call, "agreement", None)) is not None and not hasattr(call, "data"):
            record = agreements.agreement(view(self.state, agreements.NAME), id_)
            return {"agreement": id_} | ({"name": record.terms.title, "data": record.terms.data} if record else {})
        if isinstance(call, linkages.Terms):
            return {"org": call.partner, "purpose": call.purpose.name.lower()}
        if isinstance(call, linkages.Approve | linkages.End):
            return self._linkage(call.linkage)
        if (motion := getattr(call, "motion", None)) is not None:
            return _motion(motion)
        if (rules := getattr(call, "rules", None)) is not None:
            return {"name": rules.name, "data": [f"{self.org}/{name}" for name in rules.data]}
        names = getattr(call, "data", None) or [source.data for source in getattr(call, "sources", ())]
        if names:
            return {"data": names}
        return {noun: getattr(call, noun) for noun in (*NOUNS, "lease") if hasattr(call, noun)}

    def _ruled_data(self, contract: str) -> tuple[str, ...]:
        """The data sets of the last permitted version of an access contract."""
        with suppress(OSError):
            for rule in reversed(journal_of(self.folder).read().permits(Kind.RULE, stopped=True)):
                if rule.family == f"{self.org}/{contract}":
                    return rule.data
        return ()

    def _linkage(self, id_: Digest) -> Fields:
        """Only this member's permit names its data."""
        fields: Fields = {"linkage": id_}
        if (record := shown_linkage(self.state, id_)) is not None:
            fields |= {"org": record.terms.peer_of(self.org), "purpose": record.terms.purpose.name.lower()}
        with suppress(OSError):
            if (permit := journal_of(self.folder).read().last(Name.of(Kind.LINKAGE, id_))) is not None:
                choices = choices_of(permit)
                fields |= {"data": choices.source.data, "version": choices.source.number, "ids_max": permit.quota}
                fields |= {"id_columns": list(choices.source.columns), "columns": list(choices.columns)}
        return fields

    def _job(self, job: JobView, approval: Any = None) -> Fields:
        fields = {"name": job.name, "purpose": job.terms.purpose, "org": job.proposer}
        if job.study is None:
            return {"job": job.id, **fields, **self.approved_data(job.id, approval or self._own_approval(job))}
        study = studies.study(view(self.state, studies.CONTRACT), job.study)
        assert study is not None, "a query belongs to a study"
        validated = _validated(job.terms.recipe)
        data = self._job_data(validated) if validated else self.approved_data(study.id, study.approval_of(self.org))
        question = _question(job.terms.recipe)
        return {"query": job.id, "study": study.id, **fields, "name": study.terms.name, "question": question, **data}

    def _job_data(self, id_: Digest) -> Fields:
        return self.approved_data(id_, self._own_approval(training.job(view(self.state, training.CONTRACT), id_)))

    def _own_approval(self, job: JobView | None) -> training.Approval | None:
        return next((approval for approval in (job.approvals if job else ()) if approval.org == self.org), None)


def resumption_id(study: object, version: object) -> str:
    """The `basis` of a study's queries on the version with which it was resumed."""
    return f"{study}@{version}"


def _terms(call: Any) -> Fields:
    """What a request asks for, or the limits that a grant or a drafted agreement sets."""
    match call:
        case access.Ask():
            return {"operation": ", ".join(access.operation_names(call.operations))}
        case access.GrantOnTerms(granted=terms) | access.GrantAgreed(granted=terms):
            return {
                "operation": ", ".join(access.operation_names(terms.operations)),
                "versions": terms.versions,
                "until": None if terms.ends_ms is None else until_text(terms.ends_ms),
                "beneficiaries": terms.beneficiaries,
                "agreement": terms.agreement,
            }
        case agreements.Terms(scope=agreements.Scope(versions=limits)):
            return {
                "versions": [f"{limit.data}@{number}" for limit in limits for number in limit.numbers],
                "beneficiaries": call.beneficiaries,
                "document": call.document,
            }
    return {}


def _validated(recipe: bytes) -> Digest | None:
    """The job whose data a `validate` query reads in place of its study's."""
    with suppress(AnalyticsError):
        if isinstance(asked := decode_recipe(recipe), Validate):
            return Digest(bytes.fromhex(asked.job))
    return None


def _question(recipe: bytes) -> str:
    """A query's fields as JSON, as the ledger has them."""
    try:
        query = decode_recipe(recipe)
    except AnalyticsError:
        return "null"
    return json.dumps({"kind": query.kind, **query.model_dump(mode="json", exclude_defaults=True)})


def _motion(motion: Any) -> Fields:
    if isinstance(motion, bytes):
        return {"motion": motion}
    about = motion.card.body if hasattr(motion, "card") else motion
    return {"motion": type(motion).__name__.lower(), "org": getattr(about, "org", None)}
