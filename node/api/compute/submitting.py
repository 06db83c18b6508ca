"""Checks a remote user's task before the server stores or runs any of it. See docs/tasks-remotely.md.

- The server opens no path that the user names. The task's files are the user's uploads.
- The program needs the sandbox, and the same approval as another member's.
- A task on this member's own data sets needs an approver each time, who sees their versions and the uploads.
- Nothing here parses the program.
"""

import hashlib
import json
import re
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from pydantic import ValidationError

from node.api.arguments import require_none
from node.api.compute.stores import submissions_of
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.authoring.files.checks.values import text_problems
from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import read_job_file
from node.app.authoring.files.program_table import ProgramTable
from node.app.consent.entries.task_approvals import ApprovedVersion, unused_approval
from node.app.consent.lifecycle.sign_off import person_of
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.first_approvals import Proposers
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.app.tasks.allowlist import Programs
from node.app.tasks.approved_runs import approvals_behind
from node.app.tasks.builtin import KINDS
from node.app.tasks.model_programs import WRAPPED
from node.app.tasks.policy import may_run
from node.app.tasks.retries import Rest, rest_of
from node.app.tasks.submissions import Submissions
from node.app.tasks.taskfile import ROWS, TaskFile, read_task_file, task_program
from node.base.messages import Message
from node.base.sandbox.bundle import SOURCE_BYTES_MAX, require_reviewable
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest, data_owner
from node.base.work import WorkProgram, plain_file_name
from node.core.permits import Name
from node.edge.rpc.actor import caller
from node.edge.rpc.compute_shapes import Submission
from node.edge.vault.records import Records
from node.learning.program.catalog import builtin_programs
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.tasks.types import DATA_MAX, NAME_CHARACTERS_MAX

CONFIG_CHARACTERS_MAX: Final = 10_000
"""An approver reads the `config` of a task on this member's data."""
TEXTS_BYTES_MAX: Final = 1 << 20
"""The total size of the uploads that an approver gets to read. The smallest come first."""
_ONE_RUN: Final = Message.of("each run on this member's data needs approval, so run the task file again instead")


def staged_task(path: Path, source: str, uploads: Sequence[Path]) -> TaskFile:
    """The task file, naming only the uploads and the program, which is written beside it. Blocking."""
    spec = read_task_file(path)
    if bool(spec.files) != bool(uploads):
        raise InvalidArgument("upload the files that the task lists in `files`; the server reads none of its own")
    if len(spec.data) > DATA_MAX:
        raise InvalidArgument(f"a task can have at most {DATA_MAX} data sets")
    if isinstance(spec.split, str) and spec.split.startswith(ROWS):
        raise InvalidArgument('the server does not cut an upload into rows; upload the pieces, and set split = "files"')
    require_none(text_problems("`name`", spec.name, NAME_CHARACTERS_MAX))
    require_none(text_problems("`purpose`", spec.purpose, PURPOSE_CHARACTERS_MAX))
    for upload in uploads:
        _require_plain(upload.name)
    if source:
        program = _stage_program(path.parent, spec.program, source)
    elif spec.program in KINDS or re.fullmatch("[0-9a-f]{1,64}", spec.program):
        program = spec.program
    else:
        raise InvalidArgument(f"send the program's `source`, or use a built-in program: {', '.join(KINDS)}")
    for upload in uploads if program in WRAPPED else ():
        _require_no_model_path(upload)
    return spec.model_copy(update={"program": program, "files": [str(upload) for upload in uploads]})


async def require_sandbox(session: Session) -> None:
    """Raise `InvalidArgument` unless the daemon has a sandbox."""
    if await session.client.sandbox_failure() is not None:
        raise InvalidArgument(
            Message.of(
                "a remote user's task runs only in the sandbox, and the server has none. Ask its administrator to "
                "run: {lepton doctor}"
            )
        )


def rest_to_retry(session: Session, task: Digest) -> Rest:
    """Like `rest_of`. An approval covers no retry, which would combine the results under a new permit. Blocking."""
    if approvals_behind(Folder(session.folder), task):
        raise InvalidArgument(_ONE_RUN)
    return rest_of(session.folder, task)


async def check_retry(session: Session, rest: Rest) -> bool:
    """Whether the retry of these items counts as a remote user's task. Raises `InvalidArgument` if it may not run."""
    folder, is_command = Folder(session.folder), caller().via == "command"
    # The operator chose such a task's program and inputs, and a retry can change neither.
    if (is_command or caller().is_admin) and not Submissions(folder).is_remote(rest.terms.inputs):
        return False
    await require_sandbox(session)
    if not is_command and any(data_owner(source.data) == session.settings.org for source in rest.terms.sources):
        raise InvalidArgument(_ONE_RUN)
    program, on_data = rest.terms.program.hex(), bool(rest.terms.sources)
    if not await run_in_thread(lambda: may_run(Programs(folder), program, on_data=on_data)):
        raise InvalidArgument(
            Message.of("the task's program is not allowed here; run the task file again to ask an approver")
        )
    return True


async def require_approval(session: Session, path: Path, spec: TaskFile) -> Name | None:
    """The approval under which a task runs on this member's data; None if it names none of that.

    Raises `InvalidArgument` if the task needs an approver, and lists it for them.
    """
    own_data = [data for data in spec.data if data_owner(data) == session.settings.org]
    roots = {data: Digest(bytes.fromhex((await session.data_set(data))["commitment"])) for data in own_data}
    return await run_in_thread(lambda: _require_approval(session, path, spec, roots))


def _require_approval(session: Session, path: Path, spec: TaskFile, roots: Mapping[str, Digest]) -> Name | None:
    folder = Folder(session.folder)
    program = task_program(session.folder, path, spec.program, [Path(name) for name in spec.files])
    require_reviewable(program.source)
    versions = [_version(session, data, root) for data, root in roots.items()]
    submission, submissions = _submission(spec, program, versions), submissions_of(session)
    id_, own_data = submission["id"], submission["own_data"]
    is_allowed = may_run(Programs(folder), program.digest, on_data=bool(spec.data))
    approval = unused_approval(journal_of(folder).read(), id_, time.time_ns() // 1_000_000)
    if is_allowed and (approval is not None or not own_data):
        submissions.remove(id_)
        return None if approval is None else approval.name
    if own_data:
        Proposers(folder).put(bytes.fromhex(id_), person_of(caller()))
    submissions.put(submission)
    raise InvalidArgument(
        Message.error(
            "task-not-approved",
            "the task has not started, because {reason}. An approver can review it with {lepton task approve} {id}. "
            "Then run the same task again",
            reason=f"each task on {', '.join(own_data)} needs approval, for the latest version"
            if own_data
            else "its program is not allowed yet",
            id=id_[:12],
        )
    )


def _version(session: Session, data: str, root: Digest) -> ApprovedVersion:
    """Its number is the vault's, because a forged ledger could give any version the number of another."""
    records = Records(Folder(session.folder).vault, session.settings.org_id, write_private)
    if (version := records.find(data.partition("/")[2], root)) is None:
        raise InvalidArgument(f"the latest version of {data} is not in this member's vault; ask an admin to add it")
    return ApprovedVersion(data, version.number, root)


def _submission(spec: TaskFile, program: WorkProgram, versions: Sequence[ApprovedVersion]) -> Submission:
    own_data = [version.data for version in versions]
    fingerprints = {version.data: version.root.hex() for version in versions}
    config = json.dumps(spec.config) if own_data else ""
    if len(config) > CONFIG_CHARACTERS_MAX:
        raise InvalidArgument(f"an approver must read `config`, so it can have {CONFIG_CHARACTERS_MAX:,} characters")
    files = {Path(name).name: digest_of(Path(name)) for name in spec.files}
    terms = spec.model_dump_json(exclude={"files", "lenders"})
    user = caller().name
    return {
        "id": hashlib.sha256(
            json.dumps([user, program.digest, terms, files, *fingerprints.values()]).encode()
        ).hexdigest(),
        "user": user,
        "name": spec.name or program.name,
        "since_ms": time.time_ns() // 1_000_000,
        "program": program.digest,
        "source": program.source,
        "data": spec.data,
        "own_data": own_data,
        "purpose": spec.purpose,
        "config": config,
        "files": files,
        "versions": {version.data: version.number for version in versions},
        "fingerprints": fingerprints,
        "texts": _texts(map(Path, spec.files)) if own_data else {},
    }


def _texts(uploads: Iterable[Path]) -> dict[str, str]:
    """The uploads that can be displayed faithfully, by name."""
    texts, size = {}, 0
    for upload in sorted(uploads, key=lambda upload: upload.stat().st_size):
        if size + upload.stat().st_size > TEXTS_BYTES_MAX:
            break
        with suppress(UnicodeDecodeError):
            text = upload.read_bytes().decode("utf-8-sig").replace("\r\n", "\n")
            if text.replace("\n", "").replace("\t", "").isprintable():
                texts[upload.name] = text
                size += upload.stat().st_size
    return texts


def _stage_program(folder: Path, named: str, source: str) -> str:
    """Write the source, which may be a packed folder, as one file. Returns its name."""
    if len(source.encode()) > SOURCE_BYTES_MAX:
        raise InvalidArgument(f"a program can have at most {SOURCE_BYTES_MAX >> 20} MiB")
    stem = Path(named.replace("\\", "/")).stem.lstrip(".") or "program"
    name = _require_plain(f"{stem}.py")
    (folder / name).write_bytes(source.encode())
    return name


def _require_plain(name: str) -> str:
    try:
        return plain_file_name(name)
    except ValueError as error:
        raise InvalidArgument(f"rename {name!r}: {error}") from error


def _require_no_model_path(upload: Path) -> None:
    """The server would read what the `[recipe.model]` of a job file names."""
    table = None
    if upload.suffix.lower() in (".toml", ".json"):
        # Such a file is rejected before its model is read.
        with suppress(JobFileError, ValidationError):
            table = ProgramTable.of(read_job_file(upload)["recipe"])
    if table is not None and (table.files or table.file.removesuffix(".py") not in builtin_programs()):
        raise InvalidArgument(
            f"the model in {upload.name} names other files, which the server does not open. Put the program's text "
            "into the model's `source`, or run this task on the server"
        )
