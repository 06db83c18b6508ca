"""What all topics of a member share: the connection to its daemon, and how the operator is asked and told."""

import asyncio
import threading
import warnings
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, cast

from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument, NotAccepted
from node.api.shapes import DataSet
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Settings, read_settings
from node.base.codec import encode
from node.base.types import Digest
from node.operator import OperatorClient, Outcome

if TYPE_CHECKING:
    # Imported where it is used: most calls need no vault.
    from node.edge.vault import Vault

T = TypeVar("T")

NOTICE_AFTER_S = 10.0
"""When to tell the caller that no block has come. In a healthy network a block takes less than a second."""
_LISTED_BY = {
    "job": "lepton job list",
    "agreement": "lepton agreement list",
    "task": "lepton task list",
    "lease": "lepton resource list",
}


Progress = Callable[[int, int], None]
"""Called with how much of the work is done, and how much it is in all."""


@dataclass(frozen=True, slots=True)
class Question:
    """What a call is about to do that cannot be undone."""

    rows: tuple[tuple[object, ...], ...] = ()
    """What all members will see, for ever; empty if nothing is published."""
    subject: str = ""
    columns: tuple[str, ...] = ("", "")
    words: str = "Publish this for all members, for ever?"


def go_on(question: Question) -> None:
    """Whoever calls a method from a program has decided."""


def unseen(done: int, total: int) -> None:
    """Nobody watches the progress."""


def counted(progress: Progress, total: int) -> Callable[[int], None]:
    """A function that is told of each part of the work, and passes on the sum."""
    done = 0

    def advance(part: int) -> None:
        nonlocal done
        done += part
        progress(done, total)

    return advance


def warn(words: str) -> None:
    """Tell the caller as Python does."""
    warnings.warn(words, stacklevel=2)


@dataclass(frozen=True)
class Session:
    """One member's connection, and its caller's answers."""

    folder: Path
    confirm: Callable[[Question], None]
    """Called before something is published or deleted. To prevent that, it raises an exception."""
    say: Callable[[str], None]
    """Called with remarks that the operator should read."""
    passphrase: Callable[[], str] | None
    """Returns the passphrase of the member's keys where the settings name no file with it."""
    connect: Callable[[Path], OperatorClient]

    @cached_property
    def settings(self) -> Settings:
        """The member's settings. Raises `SettingsError` if the folder is not a member's."""
        return read_settings(self.folder)

    @cached_property
    def client(self) -> OperatorClient:
        """The connection to the daemon. Raises `SettingsError` if the folder is not a member's."""
        read_settings(self.folder)
        return self.connect(self.folder)

    async def close(self) -> None:
        """End the connection, if there is one: what works on files needs none."""
        if "client" in self.__dict__:
            await self.client.__aexit__(None, None, None)

    def full_name(self, name: str) -> str:
        """Put this member's name before a name without an owner: `owner/name`."""
        return name if "/" in name else f"{self.settings.org}/{name}"

    async def submit(self, contract: str, method: str, call: Any) -> Outcome:
        """Sign a call of a contract, and wait for its block. Raises `NotAccepted`, `OperatorError`."""
        return await self.send(contract, method, encode(call))

    async def send(self, contract: str, method: str, payload: bytes) -> Outcome:
        """Like `submit`, for a call in canonical bytes."""
        return accepted(await noticed(self.client.submit(contract, method, payload), self.say))

    async def data_set(self, name: str) -> DataSet:
        """A registered data set. Raises `InvalidArgument` if there is none of this name."""
        for found in await self.client.read("sharing", data=self.full_name(name)):
            return cast(DataSet, found)
        raise InvalidArgument(f"the ledger has no data set {self.full_name(name)}; look with: lepton data list")

    async def vault(self) -> "Vault":
        """This member's data sets at rest. Raises `SettingsError`, `FileError`."""
        from node.app.folder.vaults import open_vault

        # A terminal must be asked in the caller's thread, where an interrupt can end the question.
        words = member_passphrase(self.folder, self.settings, self.passphrase)
        return await run_in_thread(lambda: open_vault(self.folder, lambda: words))

    async def find(self, what: str, text: str) -> Digest:
        """The only id of this kind that begins with `text`. Raises `InvalidArgument` if there is none or several."""
        if len(text) == 64:
            return parse_digest(text, what)
        fitting = await self.client.read("ids", kind=what, begin=text)
        if len(fitting) != 1:
            which = f"no {what} begins" if not fitting else f"{len(fitting)} {what}s begin"
            raise InvalidArgument(f"{which} with {text!r}; to list them: {_LISTED_BY[what]}")
        return parse_digest(fitting[0], what)


def accepted(outcome: Outcome) -> Outcome:
    """The outcome. Raises `NotAccepted` unless the transaction is in a block that accepted it."""
    if not (outcome.final and outcome.accepted):
        raise NotAccepted(outcome)
    return outcome


async def noticed(outcome: Awaitable[T], say: Callable[[str], None], after_s: float = NOTICE_AFTER_S) -> T:
    """Wait for a transaction's outcome; if that takes long, say how to find the reason."""
    words = "the transaction is not in a block yet; still waiting. To see which members are missing: lepton doctor"
    notice = asyncio.get_running_loop().call_later(after_s, lambda: say(words))
    try:
        return await outcome
    finally:
        notice.cancel()


async def run_in_thread(work: Callable[[], T]) -> T:
    """Do work on files in a thread of its own, so that the caller's loop goes on.

    Unlike with `asyncio.to_thread`, a program that is interrupted does not wait for the work to end.
    """
    done = Future[T]()

    def run() -> None:
        try:
            done.set_result(work())
        except BaseException as error:
            done.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return await asyncio.shield(asyncio.wrap_future(done))
