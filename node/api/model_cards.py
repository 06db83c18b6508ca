"""Model cards: printable reports on a job's result, which anyone with the genesis file can verify."""

import re
from collections.abc import Callable, Sequence
from contextlib import closing
from itertools import islice
from pathlib import Path

from node.api.accepting import takes_accept
from node.api.errors import InvalidArgument
from node.api.models import Models
from node.api.session import Session, run_in_thread
from node.app.documents import modelcard
from node.app.documents.modelcard import ModelCardError, VerifiedCard
from node.app.folder.settings import Folder
from node.base.extras import optional_imports
from node.base.messages import Message
from node.base.types import Digest
from node.edge.storage import SqliteReader, read_genesis
from node.learning.spec.job import JobSpec
from node.ledger.audit.job_record import JobRecord
from node.ledger.contracts import access, training
from node.ledger.contracts.contract import view
from node.ledger.state import Readable

with optional_imports("numpy"):
    from node.engine.training.files import model_path

__all__ = ["ModelCardError", "ModelCards", "VerifiedCard", "verify_card"]


class ModelCards:
    """Creates model cards from this member's copy of the ledger, so the daemon needn't be running.

    Example::

        Path("card.html").write_text(await member.model_cards.create("3f9a"), encoding="utf-8")
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._folder = Folder(session.folder)

    @takes_accept
    async def create(
        self,
        job: str,
        *,
        evaluate: bool = False,
        data: Path | str | None = None,
        compare: bool = False,
        accept: Sequence[str] = (),
    ) -> str:
        """Return the card of a job's result as HTML.

        A tree job's card has its pooled losses and feature importances, if this member has the model file.

        The keyword arguments add this member's own results, marked as not verifiable. They need the daemon.

        Args:
            job: The id, or a prefix of the id, of a job that has ended.
            evaluate: Add metrics, and ROC and calibration plots, on this member's validation rows.
            data: Like `evaluate`, but on this labelled file.
            compare: Like `evaluate`, and also train local-only and fine-tuned models to compare with.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Raises:
            InvalidArgument: No job, or more than one, has this prefix; or both `data` and `compare` were given.
            Unprovable: The job is still running, or has no model.
        """
        if compare and data is not None:
            raise InvalidArgument("--compare uses this member's validation rows, so it cannot be combined with --data")
        org = self._session.settings.org
        record = await self._read(lambda reader: modelcard.read_record(reader, _find(reader, job)))
        for warning in await self._read(lambda reader: agreement_warnings(reader, record)):
            self._session.report(warning)
        own = None
        if evaluate or compare or data is not None:
            if org not in record.proposed.terms.participants:
                raise InvalidArgument(f"only a participant can add its own results, and {org} did not take part")
            models, id_ = Models(self._session), record.id.hex()
            results = await (models.finetune(id_) if compare else models.evaluate(id_, data=data))
            own = modelcard.own_results_of(org, results, is_validation=data is None)
        genesis = read_genesis(self._folder.genesis)
        file = await run_in_thread(lambda: self._tree_model(record))
        return await self._read(
            lambda reader: modelcard.write_card(genesis, reader, reader, record.id, own, model=file)
        )

    def _tree_model(self, record: JobRecord) -> Path | None:
        """The file of a tree job's result, if this member has it."""
        if JobSpec.of(record.proposed).family.has_tensors:
            return None
        path = model_path(self._folder.models, record.id, record.result.training_round)
        return path if self._session.settings.org in record.proposed.terms.participants and path.exists() else None

    async def _read[T](self, query: Callable[[SqliteReader], T]) -> T:
        def read() -> T:
            with closing(SqliteReader(self._folder.ledger, frozen=True)) as reader:
                return query(reader)

        return await run_in_thread(read)


def verify_card(card: Path | str, *, genesis: Path | str, model: Path | str | None = None) -> VerifiedCard:
    """Verify a model card offline, and with `model` also the model file. Needs no member.

    Raises:
        ModelCardError: The card or the model was changed, or is from another network.
    """
    return modelcard.verify_card(Path(card), read_genesis(Path(genesis)), None if model is None else Path(model))


def agreement_warnings(ledger: Readable, record: JobRecord) -> list[str]:
    """A card proves the agreement that each request named, but an owner may have granted it outside that one."""
    warnings: list[str] = []
    for use in record.uses:
        if use.used.basis is None or use.request is None or use.request.agreement is None:
            continue
        terms = access.grant_terms(ledger, use.used.basis)
        if terms is not None and terms.agreement != use.request.agreement:
            warning = Message.finding(
                "card-agreement-not-applied",
                "The card lists agreement {id} for {data}, because {org}'s request named it. The owner granted access "
                "outside that agreement, so tell the card's readers that it did not apply.",
                id=use.request.agreement.hex()[:12],
                data=use.used.data,
                org=use.org,
            )
            warnings.append(warning)
    return warnings


def _find(reader: SqliteReader, job: str) -> Digest:
    if not re.fullmatch("[0-9a-fA-F]{1,64}", job):
        raise InvalidArgument(f"{job!r} is not a job id; a card describes a job's result, so leave out any /ROUND")
    ids = list(islice(training.job_ids_beginning(view(reader, training.CONTRACT), job.lower()), 2))
    if len(ids) != 1:
        problem = "several jobs begin" if ids else "no job begins"
        raise InvalidArgument(
            Message.of("{problem} with {job!r}; to list them: {lepton job list}", problem=problem, job=job)
        )
    return ids[0]
