"""What a continued job changes since this member's last approval. Every review, and the approval itself, uses this.

Nothing here comes from the proposer's account of its changes, so a hand-made proposal is treated like any other.
"""

import asyncio
from typing import Final

from node.app.daemon.jobs.ancestor import Ancestor, approved_ancestors
from node.app.daemon.jobs.diffs import changed_terms, code_diff
from node.app.daemon.jobs.weakening import weakened_protections
from node.app.folder.program_files import stored_source
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.base.messages import Message, has_code
from node.base.ports import StateReader
from node.base.text import unsafe_character
from node.edge.rpc.change_shapes import JobChanges
from node.engine.training.files import job_folder
from node.learning.script.environment import ScriptError
from node.learning.script.layout import Layout
from node.learning.spec.job import JobSpec
from node.learning.worker.local_state import allow_inheritance, has_state
from node.ledger.contracts.training import JobView

TERMS_SHOWN_MAX: Final = 200
TENSORS_SHOWN_MAX: Final = 5
NAME_CHARACTERS_MAX: Final = 100


async def job_changes(folder: Folder, state: StateReader, job: JobView) -> JobChanges:
    """Compare a job with the nearest one that it continues and that this member has approved. Raises `OSError`."""
    comparisons = []
    for ancestor in await approved_ancestors(folder, state, job):
        changes = _no_changes(ancestor.id.hex())
        await asyncio.to_thread(_compare, changes, folder, ancestor, job)
        comparisons.append(changes)
    # A false result on the ledger must not let the proposer choose the job whose findings need an acceptance.
    shown = max(comparisons, key=lambda changes: len(changes["warnings"]), default=_no_changes(None))
    shown["warnings"] = [finding for changes in comparisons for finding in changes["warnings"]]
    return shown


def hand_over_state(folder: Folder, job: JobView, changes: JobChanges) -> None:
    """Let new code read the earlier job's state. Call it only once the findings are accepted. Raises `OSError`."""
    if any(has_code(finding, "new-code-reads-state") for finding in changes["warnings"]):
        allow_inheritance(job_folder(folder.models, job.id), JobSpec.of(job))


def _no_changes(since: str | None) -> JobChanges:
    return JobChanges(since=since, terms=[], has_new_code=False, code="", omitted=[], warnings=[])


def _compare(changes: JobChanges, folder: Folder, ancestor: Ancestor, job: JobView) -> None:
    approved = ancestor.approved
    since = ancestor.id.hex()[:16]
    if approved is None:
        cause = "The ledger shows other terms than your permit has, so a quorum may have forged its state."
        changes["warnings"].append(_not_comparable(since, Message.of(cause)))
        return
    terms = changed_terms(approved, job)
    changes["terms"] = terms[:TERMS_SHOWN_MAX]
    if len(terms) > TERMS_SHOWN_MAX:
        template = "{count} more settings have changed. Read the whole recipe."
        changes["omitted"].append(Message.of(template, count=len(terms) - TERMS_SHOWN_MAX))
    if weakened := weakened_protections(approved, job):
        finding = Message.finding(
            "protection-weakened",
            "this job has weaker protection than job {job}, which you approved. {changes}",
            job=since,
            changes=Message(" ").join(weakened),
        )
        changes["warnings"].append(finding)
    if _program_digest(approved) == _program_digest(job):
        return
    changes["has_new_code"] = True
    _compare_code(changes, folder, approved, job)
    if _would_read_state(ancestor, JobSpec.of(job)):
        finding = Message.finding(
            "new-code-reads-state",
            "this job's code has changed, and would read what the script of job {job} kept at this member, such as "
            "excluded layers and optimizer state. It could send that in its updates, so review the changes",
            job=since,
        )
        changes["warnings"].append(finding)


def _compare_code(changes: JobChanges, folder: Folder, approved: JobView, job: JobView) -> None:
    since = approved.id.hex()[:16]
    before, after = _source(folder, approved), _source(folder, job)
    if after is None:
        # An approval needs the allowed program, so it never ends here.
        changes["omitted"].append(Message.of("The code has changed, but has not been downloaded yet."))
        return
    if before is None:
        cause = "This member no longer has the code that you approved."
        changes["warnings"].append(_not_comparable(since, Message.of(cause)))
        return
    diff = code_diff(before, after)
    changes["code"] = diff.text
    if not diff.is_complete:
        template = "The changes to the code are too long to show in full. Read the whole program."
        changes["omitted"].append(Message.of(template))
    if JobSpec.of(approved).family.is_resident and (names := _no_longer_local(before, after, JobSpec.of(job))):
        finding = Message.finding(
            "local-tensors-sent",
            "these tensors stayed at this member in job {job}, but would now be sent, and can reveal what they have "
            "learned from your rows: {tensors}",
            job=since,
            tensors=_listed(names),
        )
        changes["warnings"].append(finding)


def _not_comparable(since: str, cause: str) -> str:
    return Message.finding(
        "changes-unknown",
        "this job continues job {job}, but cannot be compared with it, so review all of it. {cause}",
        job=since,
        cause=cause,
    )


def _program_digest(job: JobView) -> str | None:
    program = JobSpec.of(job).program
    return None if program is None else program.digest


def _source(folder: Folder, job: JobView) -> str | None:
    """Empty for a job without a program, and None if this member doesn't have it."""
    if (program := JobSpec.of(job).program) is None:
        return ""
    return program.source or Programs(folder).source_of(program.digest) or stored_source(folder, job.id, program.digest)


def _would_read_state(ancestor: Ancestor, spec: JobSpec) -> bool:
    if ancestor.model is None or not spec.family.is_resident or spec.program is None:
        return False
    return spec.start is not None and spec.start.rounds > 0 and has_state(ancestor.model.parent)


def _no_longer_local(before: str, after: str, spec: JobSpec) -> list[str]:
    """By their names. A renamed tensor can get the earlier values only from the kept state, which has its finding."""
    if (old := _layout(before)) is None:
        return []
    local = [*old.excluded, *(name for name in old.unaveraged if name not in old.from_sums)]
    local += [alias for alias, name in old.aliases.items() if name in local]
    new = _layout(after) if spec.family.is_resident else None
    if new is None:
        return local  # Nothing says that they stay here.
    sent = {*new.parameters, *new.buffers}
    return [name for name in local if new.aliases.get(name, name) in sent or name in sent]


def _layout(source: str) -> Layout | None:
    try:
        return Layout.in_source(source)
    except ScriptError:
        return None


def _listed(names: list[str]) -> str:
    shown = [name[:NAME_CHARACTERS_MAX] for name in names[:TENSORS_SHOWN_MAX]]
    text = ", ".join(ascii(name) if unsafe_character(name) else name for name in shown)
    return text if len(names) <= TENSORS_SHOWN_MAX else f"{text}, … ({len(names):,})"
