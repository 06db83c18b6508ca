"""Model cards: printable reports on a job's result, which anyone with the genesis file can verify."""

import re
from contextlib import closing
from itertools import islice
from pathlib import Path

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.app.folder.settings import Folder
from node.app.formats import modelcard
from node.app.formats.modelcard import ModelCardError, VerifiedCard
from node.base.types import Digest
from node.edge.storage import SqliteReader, read_genesis
from node.ledger.contracts import training
from node.ledger.contracts.contract import view

__all__ = ["ModelCardError", "ModelCards", "VerifiedCard", "verify_card"]


class ModelCards:
    """Creates model cards from this member's copy of the ledger, so the daemon needn't be running.

    Example::

        Path("card.html").write_text(await member.model_cards.create("3f9a"), encoding="utf-8")
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._folder = Folder(session.folder)

    async def create(self, job: str) -> str:
        """Return the card of a job's result as HTML.

        Args:
            job: The id, or a prefix of the id, of a job that has ended.

        Raises:
            InvalidArgument: No job, or more than one, has this prefix.
            Unprovable: The job is still running, or has no model.
        """

        def write() -> str:
            with closing(SqliteReader(self._folder.ledger, frozen=True)) as reader:
                return modelcard.write_card(read_genesis(self._folder.genesis), reader, reader, _find(reader, job))

        return await run_in_thread(write)


def verify_card(card: Path | str, *, genesis: Path | str, model: Path | str | None = None) -> VerifiedCard:
    """Verify a model card offline, and with `model` also the model file. Needs no member.

    Raises:
        ModelCardError: The card or the model was changed, or is from another network.
    """
    return modelcard.verify_card(Path(card), read_genesis(Path(genesis)), None if model is None else Path(model))


def _find(reader: SqliteReader, job: str) -> Digest:
    if not re.fullmatch("[0-9a-fA-F]{1,64}", job):
        raise InvalidArgument(f"{job!r} is not a job id; a card describes a job's result, so leave out any /ROUND")
    keys = [key for key, _ in islice(view(reader, training.CONTRACT).scan(f"job/{job.lower()}"), 2)]
    if len(keys) != 1:
        problem = "several jobs begin" if keys else "no job begins"
        raise InvalidArgument(f"{problem} with {job!r}; to list them: lepton job list")
    return Digest(bytes.fromhex(keys[0].removeprefix("job/")))
