"""Reads what the ledger records about a finished query, key by key, so that it can be proven.

Saved results contain proofs of exactly the keys that `read_query` reads. Reading another key needs a new page format,
unless it is read only for queries that no release could ask.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from node.base.types import Digest
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import View
from node.ledger.contracts.studies import store as studies
from node.ledger.contracts.studies.types import Approval, PrivateStudy, Study
from node.ledger.contracts.training import state_keys
from node.ledger.contracts.training import store as training
from node.ledger.contracts.training.options import NamedTerms, parse_options
from node.ledger.contracts.training.query_charges import account
from node.ledger.contracts.training.types import Job, JobState, Proposed
from node.ledger.errors import Unprovable
from node.ledger.protocol import LATEST
from node.ledger.state import Readable

_PRIVATE = b'{"disclosure":"private",'
"""How the plan of a private study begins."""


@dataclass(frozen=True, slots=True)
class QueryRecord:
    """A query that is done. Only the state and the account of its study can still change."""

    id: Digest
    proposed: Proposed
    is_masked: bool
    outcome: Digest
    """The SHA-256 of the final state, which every participant reported."""
    study_id: Digest
    study: Study
    plan: bytes
    incomplete: frozenset[str]
    """The columns with missing values at any owner."""
    remaining_share: float | None
    """In a private study, the part of this version's limit that no query has spent."""
    versions: Mapping[str, tuple[int, int | None] | None]
    """Each owner's `approved_version`. Empty before protocol version 5, whose pages have no proofs of them."""


def approved_version(ledger: Readable, approval: Approval) -> tuple[int, int | None] | None:
    """The number of an approval's data set version, and when it was registered; None for a file."""
    if not approval.used:
        return None
    used = approval.used[0]
    registered = sharing.version(View(ledger, sharing.NAME), used.data, used.version)
    return used.version, None if registered is None else registered.registered_ms


def read_query(ledger: Readable, id_: Digest) -> QueryRecord:
    """Read a query's records. Raises `Unprovable` unless it is done."""
    jobs, all_studies = View(ledger, training.CONTRACT), View(ledger, studies.CONTRACT)
    proposed, job = jobs.load(Proposed, state_keys.proposed_key(id_)), jobs.load(Job, state_keys.job_key(id_))
    options = parse_options((jobs.load(NamedTerms, state_keys.named_terms_key(id_)) or NamedTerms(())).named, LATEST)
    if proposed is None or job is None or options.study is None:
        raise Unprovable(f"the ledger has no query {id_.hex()}")
    if job.state is not JobState.DONE or job.model is None:
        raise Unprovable(f"query {id_.hex()[:16]} has no result: {job.reason or 'it has not finished'}")
    study = all_studies.load(Study, studies.study_key(options.study))
    plan = all_studies.get(studies.plan_key(options.study))
    if study is None or plan is None:
        raise Unprovable(f"the ledger has no study {options.study.hex()}")
    approvals = studies.approvals(all_studies, options.study, study)
    incomplete = frozenset(name for approval in approvals for name in approval.incomplete)
    remaining = None
    # The pages of other studies have no proofs of these keys.
    if plan.startswith(_PRIVATE) and (private := all_studies.load(PrivateStudy, studies.private_key(options.study))):
        remaining = max(0, private.privacy.limit - account(jobs, private.origin).spent) / private.privacy.limit
    versions: dict[str, tuple[int, int | None] | None] = {}
    if options.signed_keys:
        versions = {approval.org: approved_version(ledger, approval) for approval in approvals}
    is_masked = options.aggregation.secure
    return QueryRecord(id_, proposed, is_masked, job.model, options.study, study, plan, incomplete, remaining, versions)
