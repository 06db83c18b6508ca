"""The steps of a study's approval in the client: handing the data to the daemon, and asking for confirmation."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from node.analytics.data.choices import parse_choices
from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import Study, StudyReview
from node.api.study_choice import plan_of, short
from node.api.study_refresh import refresh_question
from node.base.messages import Message
from node.operator import Outcome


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
) -> AsyncIterator[tuple[StudyReview, Callable[[], Awaitable[Outcome]]]]:
    """Make the data readable by the daemon. Yields its review, and the call that approves the study with it."""
    # Imported lazily: loads pyarrow.
    from node.app.folder.data_import import needs_vault, readable_rows

    if data and data_set:
        raise InvalidArgument(Message.of("specify the data with either --data FILE or {--dataset NAME}"))
    if basis and not data_set:
        raise InvalidArgument(Message.of("{--basis} applies only to {--dataset}; a file needs no grant"))
    is_folder = bool(data) and bool(await run_in_thread(Path(data).is_dir))
    if is_folder:
        raise InvalidArgument(f"{data} is a folder, but a study needs a table")
    if data and details.get("privacy"):
        raise InvalidArgument(
            Message.of(
                "a private study is charged to a data set's privacy budget, and a file has none. Add the file with "
                "`lepton data add`, set its budget with `lepton privacy budget`, and approve with {--dataset NAME}"
            )
        )
    choices = parse_choices(**options, open_columns=plan_of(details).open_columns if details["plan"] else ())
    id_ = parse_digest(details["id"], "study")
    with ExitStack() as stack:
        file, name = "", session.full_name(data_set) if data_set else ""
        if data:
            vaults = [await session.vault()] if needs_vault(session.folder, str(data)) else []
            readable = readable_rows(session.folder, str(data), session.say, lambda: vaults[0])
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


def approval_question(session: Session, details: Study, review: StudyReview, *, allow_without_me: bool) -> Question:
    """What an approver confirms."""
    from node.api.study_text import disclosures, published_facts

    if details.get("changes_only_data") and not allow_without_me:
        return refresh_question(details, review)
    id_, privacy, published = short(details["id"]), details.get("privacy"), published_facts(details, review)
    words = f"Approve study {id_} and answer its queries with your data?"
    if privacy and privacy["unit"]:
        words = f"Confirm that {privacy['unit']} identifies a person in your data, and approve study {id_}?"
    allows_without = allow_without_me or session.settings.org in details["allow_without"]
    notes = (*review["notes"], *disclosures(details, allows_without=allows_without))
    question = Question(published, "your approval", words=words, notes=notes)
    if details.get("paused"):
        action = "Resume" if privacy else "Accept that risk, and resume"
        words = f"{action} study {id_} without the excluded persons?"
        question = Question(words=words, notes=notes if allow_without_me else tuple(review["notes"]))
    return question
