"""Purges an ended job, study or task: lists its files, asks for confirmation, and waits for work that needs them."""

import asyncio
from typing import Final

from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.api.shapes import Purge
from node.app.text.units import counted
from node.app.text.words import word
from node.base.messages import Message
from node.edge.rpc import topics

POLL_S: Final = 2.0


async def purge(session: Session, subject: str, *, dry_run: bool, wait: bool) -> Purge:
    """Raises `InvalidArgument` and `DaemonRefused`."""
    id_ = await _find(session, subject)
    report = await session.client.purge(id_, dry_run=True)
    if dry_run:
        return report
    _require_no_wait(report, wait)
    words = Message.of(
        "Permanently delete {files} of {subject} from this member?",
        files=counted(report["files"], "file"),
        subject=title(report),
    )
    session.confirm(Question(words=words, notes=(*listing(report), *scope_notes(report))))
    announced: list[str] = []
    confirmed = report["scope"]
    while not (report := await session.client.purge(id_, confirmed=confirmed))["is_purged"]:
        _require_no_wait(report, wait)
        if report["waits_for"] != announced:
            announced = report["waits_for"]
            session.say(
                Message.of("Waiting for {work}. Nothing is deleted if you cancel.", work=Message("; ").join(announced))
            )
        await asyncio.sleep(POLL_S)
    return report


def title(report: Purge) -> str:
    """Such as `job 3f9a01bc (heart)`."""
    return Message(word(report["kind"]), f" {report['id'][:8]} ({report['name']})")


def amount(report: Purge) -> str:
    """Such as `3 files, 1,024 bytes`."""
    return _amount(report["files"], report["bytes"])


def _amount(files: int, size_bytes: int) -> str:
    return Message.of("{files}, {size:,} bytes", files=counted(files, "file"), size=size_bytes)


def summary(report: Purge) -> str:
    """What a purge has done."""
    return Message.of(
        "Purged {subject}: deleted {amount}. Other members keep their copies.",
        subject=title(report),
        amount=amount(report),
    )


def listing(report: Purge) -> list[str]:
    """A line for each file or folder."""
    lines: list[str] = [
        Message(f"{path['path']}: ", word(path["content"]), ", ", _amount(path["files"], path["bytes"]))
        for path in report["paths"]
    ]
    if report["unlisted_paths"]:
        lines.append(Message.of("and {count:,} more", count=report["unlisted_paths"]))
    return lines


def scope_notes(report: Purge) -> list[str]:
    """Which other versions of a study, or which other tasks, are covered."""
    notes = list(report["notes"])
    if report["earlier_versions"]:
        earlier = ", ".join(version[:8] for version in report["earlier_versions"])
        notes.append(Message.of("This includes the study's earlier versions: {ids}.", ids=earlier))
    if report["later_version"] is not None:
        last = report["later_version"][:8]
        notes.append(
            Message.of(
                "This does not include the study's later versions. To include them, purge {id} instead.", id=last
            )
        )
    return notes


def _require_no_wait(report: Purge, wait: bool) -> None:
    if report["waits_for"] and not wait:
        raise InvalidArgument(
            Message.of(
                "nothing was deleted, because the purge must wait for {work}. Try again later",
                work=Message("; ").join(report["waits_for"]),
            )
        )


async def _find(session: Session, begin: str) -> bytes:
    """The id of a job, study or task. A query's is returned too, so that the daemon can name its study."""
    if not begin:
        raise InvalidArgument("give the id of the job, study or task to purge")
    ids = await session.client.query(topics.IDS, kind="job", begin=begin)
    ids = ids + await session.client.query(topics.IDS, kind="study", begin=begin)
    ids = ids + await session.client.query(topics.IDS, kind="task", begin=begin)
    if not ids:
        ids = await session.client.query(topics.IDS, kind="query", begin=begin)
    if len(ids) != 1:
        problem = "several ids begin" if ids else "no job, study or task id begins"
        raise InvalidArgument(
            Message.of(
                "{problem} with {begin!r}; to list them: {lepton job list}, {lepton study list} or {lepton task list}",
                problem=problem,
                begin=begin,
            )
        )
    return bytes.fromhex(ids[0])
