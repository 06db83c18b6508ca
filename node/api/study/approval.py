"""Hands the data for a study's approval to the daemon."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from node.analytics.data.choices import parse_choices
from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument
from node.api.session import Session, accepted, run_in_thread
from node.api.shapes import Study, StudyReview
from node.api.study.choice import naming_study, plan_of
from node.base.messages import Message
from node.base.parquet_folders import is_parquet_folder
from node.edge.rpc import Outcome
from node.edge.rpc.errors import refusal_error

Prepared = tuple[StudyReview, Callable[[], Awaitable[Outcome]]]


async def submit_approval(
    session: Session, details: Study, approval: AbstractAsyncContextManager[Prepared], *, allow_without_me: bool
) -> Outcome:
    """Confirm and submit a `prepared_approval`. Raises `DaemonRefused` with all problems and unaccepted findings."""
    from node.api.reviews.questions import confirm_study

    async with approval as (review, submit):
        if not review["problems"]:
            await confirm_study(session, details, review, allow_without_me=allow_without_me)
            return accepted(await submit())
        raise refusal_error(await naming_study(session, Message("\n").join(review["problems"]), details["id"]))


@asynccontextmanager
async def prepared_approval(
    session: Session,
    details: Study,
    data: Path | str,
    *,
    data_set: str = "",
    basis: str = "",
    read_as: Sequence[str] = (),
    include: Sequence[str] = (),
    follow: bool = False,
    **options: Any,
) -> AsyncIterator[Prepared]:
    """Make the data readable by the daemon. Yields its review, and the call that approves the study with it."""
    # Imported lazily: loads pyarrow.
    from node.app.consent.datasets.data_import import needs_vault, readable_rows

    if data and data_set:
        raise InvalidArgument(Message.of("specify the data with either --data FILE or {--dataset NAME}"))
    if basis and not data_set:
        raise InvalidArgument(Message.of("{--basis} applies only to {--dataset}; a file needs no grant"))
    is_folder = bool(data) and bool(await run_in_thread(Path(data).is_dir))
    if is_folder and not await run_in_thread(lambda: is_parquet_folder(Path(data))):
        raise InvalidArgument(
            Message.of("{data} is a folder without Parquet files, but a study needs a table", data=data)
        )
    if data and details.get("privacy"):
        raise InvalidArgument(
            Message.of(
                "a private study is charged to a data set's privacy budget, and a file has none. Add the file with "
                "`{lepton data add}`, set its budget with `{lepton privacy budget}`, and approve with {--dataset NAME}"
            )
        )
    choices = parse_choices(**options, open_columns=plan_of(details).open_columns if details["plan"] else ())
    id_ = parse_digest(details["id"], "study")
    with ExitStack() as stack:
        file, name = "", session.full_name(data_set) if data_set else ""
        if data:
            vaults = [await session.vault()] if needs_vault(session.folder, str(data)) else []
            readable = readable_rows(session.folder, str(data), session.say, lambda: vaults[0], "study")
            rows = await run_in_thread(lambda: stack.enter_context(readable))
            file, name = rows.file, rows.data_set
        selection: dict[str, Any] = {
            "data_set": name,
            "basis": parse_digest(basis, "request") if basis else b"",
            "choices": choices.model_dump(mode="json") | ({"include": [*include]} if include else {}),
            "read_as": read_as,
        }
        if follow:
            selection["choices"]["follow"] = True
        review = await session.client.review_study(id_, file, **selection)
        yield review, partial(session.client.approve_study, id_, file, **selection)
