"""Downloads the files that a job's proposer shares: the program's source, and extra files."""

from typing import Final

from rich import filesize

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.folder.program_files import extra_files_of, shared_store, stored_source
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.base.messages import Message
from node.base.sandbox.bundle import files_in
from node.base.types import Digest
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program

NOTABLE_DOWNLOAD_BYTES_MIN: Final = 10**7
"""A smaller download gets no note. Every script's job has one, for its initial weights."""


async def program_of(session: Session, job: Digest) -> Program | None:
    """A job's program with its source, which is downloaded if necessary. None if the job has no valid program."""
    program = JobSpec.from_json((await session.client.job(job))["recipe"]).program
    if program is None:
        return None
    # Imported lazily: it loads the permits, which a job without a program doesn't need.
    from node.app.tasks.allowlist import Programs

    folder = Folder(session.folder)
    source = program.source or Programs(folder).source_of(program.digest) or stored_source(folder, job, program.digest)
    if source is None:
        await session.client.fetch_job_file(job, bytes.fromhex(program.digest))
        source = stored_source(folder, job, program.digest)
    if not source:
        raise InvalidArgument("the job's program is empty or not UTF-8 text")
    files_in(source)
    return program.model_copy(update={"source": source})


async def fetch_shared_files(session: Session, job: Digest) -> None:
    """Download the shared extra files that this member lacks, if it could approve the job with them."""
    details, folder = await session.client.job(job), Folder(session.folder)
    spec = JobSpec.from_json(details["recipe"])
    program = spec.program
    if program is None or not program.shared or details["state"] != "proposed":
        return
    from node.app.tasks.allowlist import Programs

    Programs(folder).require_allowed(spec.encoded, job.hex()[:16])
    files = extra_files_of(folder, session.settings).for_job(job)
    missing = await run_in_thread(
        lambda: {
            program.files[name]: size
            for name, size in program.shared.items()
            if not files.has(name, program.files[name])
        }
    )
    # The daemon normally reuses the copy of an earlier job, such as the one that this job continues.
    new = [size for digest, size in missing.items() if not any(shared_store(folder).glob(f"*/{digest}"))]
    if sum(new) >= NOTABLE_DOWNLOAD_BYTES_MIN and details["proposer"] != session.settings.org_id:
        size = filesize.decimal(sum(new))
        store = shared_store(folder) / job.hex()
        template = "Downloading {files} ({size}) from {proposer} to {store}."
        session.say(
            Message.of(template, files=counted(len(new), "file"), size=size, proposer=details["proposer"], store=store)
        )
    for digest in missing:
        await session.client.fetch_job_file(job, bytes.fromhex(digest))


def describe_downloads(program: Program) -> str:
    """What approving the program's job may download, for the operator; empty if nothing."""
    if not program.shared:
        return ""
    size = filesize.decimal(sum(program.shared.values()))
    return f"{counted(len(program.shared), 'file')} ({size}) from the proposer when you approve, unless you have them"
