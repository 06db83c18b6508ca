"""Runs one member's step of a refounding, with the operator's confirmation."""

from collections.abc import Sequence
from pathlib import Path

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.session import Question, Session, run_in_thread
from node.app.admin.refounding.following import plan_following
from node.app.admin.refounding.founding import Founder
from node.app.admin.refounding.step import Refounding, Step
from node.app.consent.lifecycle.retirement import RetiredChain
from node.app.folder.creation import member_passphrase
from node.app.folder.formats import require_supported_formats
from node.app.folder.lock import exclusive_lock
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.edge.storage import read_genesis


async def refound(
    session: Session, file: Path, others: Sequence[str], *, accept_fork: bool, reset_time: bool
) -> Refounding:
    """See `Network.refound`."""
    folder = _member_folder(session)
    with exclusive_lock(folder):
        require_supported_formats(folder)
        step = await _plan(session, folder, file, others, reset_time=reset_time)
        if step.risks and not accept_fork:
            raise InvalidArgument(
                f"the network could fork: {'; and '.join(step.risks)}. Nothing was changed; to accept that, add "
                "--accept-fork"
            )
        result = step.result
        if step.question:
            notes = (
                *(Message.finding("refounding-risk", "{risk}.", risk=risk) for risk in step.risks),
                *(f"Does not carry over: {line}" for line in result.not_carried),
            )
            session.confirm(Question(words=step.question, notes=notes))
        await run_in_thread(step.perform)
        await session.record(
            f"refounding-{result.state}",
            founders=result.founders,
            height=result.height,
            chain=result.chain,
            accepted_risks=step.risks or None,
        )
    return result


async def cancel(session: Session) -> None:
    """See `Network.cancel_refounding`."""
    folder = _member_folder(session)
    with exclusive_lock(folder):
        RetiredChain(folder, read_genesis(folder.genesis).body.digest).cancel()
    await session.record("refounding-cancelled")


def _member_folder(session: Session) -> Folder:
    folder, org = Folder(session.folder), session.settings.org
    if not folder.genesis.exists():
        raise InvalidArgument(
            Message.of(
                "{org} belongs to no network; a new organisation joins with: {lepton network join} INVITE", org=org
            )
        )
    return folder


async def _plan(session: Session, folder: Folder, file: Path, others: Sequence[str], *, reset_time: bool) -> Step:
    org = session.settings.org_id
    if _is_json(file):
        if others:
            raise InvalidArgument(f"{file} exists; to start a refounding, name a file that doesn't")
        return await run_in_thread(lambda: plan_following(folder, org, file))
    orgs = [parse_org(other) for other in others]
    passphrase = member_passphrase(session.folder, session.settings, session.passphrase)
    founder = Founder(folder, org, passphrase, file, reset_time)
    return await run_in_thread(lambda: founder.plan(orgs))


def _is_json(file: Path) -> bool:
    if not file.parent.is_dir() or file.is_dir():
        raise InvalidArgument(f"{file} must be a file in a folder that exists")
    if not file.exists():
        # A mistyped genesis file must not start a second successor.
        if file.suffix == ".json":
            raise InvalidArgument(f"{file} does not exist; to start a refounding, choose a name without .json")
        return False
    with file.open("rb") as opened:
        return opened.read(64).lstrip().startswith(b"{")
