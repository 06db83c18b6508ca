"""Approves a job: asks with its review, fetches its files, and has the daemon check the data."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument
from node.api.oversight.comments import commenting
from node.api.session import Session, accepted, run_in_thread
from node.api.training.files import fetch_shared_files
from node.api.training.queue_notices import with_queue_notices
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.edge.rpc import Outcome


@dataclass(frozen=True, slots=True)
class Choices:
    """The data of an approval, and how the job reads it. `Jobs.approve` describes the fields."""

    data: Path | str
    data_set: str
    basis: str
    accept_range: Sequence[str]
    read_as: Sequence[str]
    unit: str
    environment: str
    site_arguments: Sequence[str]


async def approve_job(
    session: Session, job: str, choices: Choices, *, accept: Sequence[str], comment: str, ask: bool
) -> Outcome:
    """See `Jobs.approve`."""
    data, data_set = choices.data, choices.data_set
    if bool(data) == bool(data_set):
        raise InvalidArgument(
            Message.error("job-data-unchosen", "specify the training data with either --data FILE or --dataset NAME")
        )
    if choices.basis and not data_set:
        raise InvalidArgument("--basis applies only to --dataset; a file needs no grant")
    # Imported lazily: loads pyarrow.
    from node.app.consent.datasets.data_import import needs_vault, readable_rows

    id_ = await session.find("job", job)
    grant_id = parse_digest(choices.basis, "request") if choices.basis else b""
    full_name = session.full_name(data_set) if data_set else ""
    if ask:
        # Imported lazily: it builds the models of all queries.
        from node.api.reviews.questions import confirm_job

        details = await session.client.job(id_)
        with accepting(accept):
            await confirm_job(session, details, data, data_set, choices.environment, grant_id, choices.site_arguments)
    await fetch_shared_files(session, id_)
    with accepting(accept), commenting(comment), ExitStack() as stack:
        vaults = [await session.vault()] if needs_vault(session.folder, str(data)) else []
        readable = readable_rows(session.folder, str(data), session.say, lambda: vaults[0])
        rows = await run_in_thread(lambda: stack.enter_context(readable))
        approving = session.client.approve(
            id_,
            rows.file,
            data_set=full_name or rows.data_set,
            basis=grant_id,
            accept_range=choices.accept_range,
            unit=choices.unit,
            environment=choices.environment,
            site_arguments=choices.site_arguments,
            read_as=choices.read_as,
        )
        return accepted(await with_queue_notices(session, id_, approving))
