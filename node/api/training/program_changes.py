"""Changes the code, arguments or settings of a continued program. Importing this module loads torch.

A server never runs a program for its remote client, which could choose arguments that reveal the member's files.
"""

import shlex
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.training.continuation_options import ARGUMENTS, Changes
from node.app.authoring.files.job_proposal import JobProposal
from node.app.folder.settings import Folder
from node.app.jobs import changed_code
from node.app.jobs.changed_terms import changed
from node.app.jobs.proposal import for_ledger, stage
from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.edge.rpc.actor import ACTOR
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.training.initial_model import continue_from

_UNTRIED: Final = Message.finding(
    "model-untried",
    "the change may give the model other tensors, and only running the program shows that. To check it, run "
    "`{lepton job continue}` on the member's machine, for a script with --data PATH.",
)


@dataclass(frozen=True, slots=True)
class ProgramChange:
    """The changes to a job with a program or a script. Its methods block."""

    session: Session
    job: str
    changes: Changes
    model: Buffer
    """The file of the model that the new job starts from."""
    scratch: Path

    def apply(self, proposal: JobProposal, protocol: int) -> JobProposal:
        """Return the changed proposal. Raises `ExplainedError`, `OSError`."""
        before = JobSpec.parse(proposal.terms.recipe).recipe
        assert isinstance(before.model, Program)
        settings = dict(self.changes.settings)
        if self.changes.arguments:
            settings[ARGUMENTS] = changed_code.new_arguments(before.model, self.changes.arguments, self.changes.data)
        if self.changes.program is not None:
            code = changed_code.read_new_program(before.model, self.changes.program)
        elif self.changes.script is not None:
            code = self._draft(before, settings)
        else:
            code = None
        new = changed(proposal, settings, None if code is None else code.model, protocol)
        after = JobSpec.parse(new.terms.recipe).recipe
        assert isinstance(after.model, Program)
        continue_from(after, self.model)
        if self.changes.script is not None:
            changed_code.require_same_layout(changed_code.source_in(self.model), after.model.source)
        if code is not None:
            changed_code.allow_own(after, self._folder)
        self._try(before, after)
        if code is not None:
            stage(self._folder, after.model, None, code.shared)
        notes = (*proposal.notes, *new.notes, *_argument_notes(before.model, after.model))
        return replace(new, terms=for_ledger(new.terms, None), notes=notes)

    @property
    def _folder(self) -> Folder:
        return Folder(self.session.folder)

    def _draft(self, before: Recipe, settings: dict[str, Any]) -> changed_code.NewCode:
        """Draft the new script. That takes the arguments out of `settings`."""
        changes = self.changes
        assert isinstance(before.model, Program)
        assert changes.script is not None
        assert changes.data is not None
        arguments = settings.pop(ARGUMENTS, before.model.config.get("arguments")) or ()
        if not isinstance(arguments, list | tuple) or not all(isinstance(word, str) for word in arguments):
            raise InvalidArgument(f'{ARGUMENTS} must be a list of strings, such as ["--lr", "0.1"]')
        is_private = before.privacy is not None or any(name.partition(".")[0] == "privacy" for name in settings)
        code = changed_code.draft_new_script(
            before,
            self.job,
            self._folder,
            self.scratch,
            script=changes.script,
            data=changes.data,
            arguments=arguments,
            files=changes.files,
            environment=changes.environment,
            is_private=is_private and settings.get("privacy", True) is not None,
            say=self.session.say,
        )
        if before.held_out and not code.evaluates:
            raise InvalidArgument(
                "the job selects its best model, but the new script passes no `evaluate`; add it again"
            )
        return code

    def _try(self, before: Recipe, after: Recipe) -> None:
        """Run the changed program, unless its draft has just done that."""
        changes = self.changes
        is_same = after.model == before.model and (after.privacy is None) == (before.privacy is None)
        if is_same or changes.script is not None:
            return
        if ACTOR.get() is not None or (after.family.is_resident and changes.data is None):
            self.session.report(_UNTRIED)
        elif changes.data is not None:
            changed_code.try_script(after, self._folder, changes.data, changes.environment)
        else:
            changed_code.try_program(after, self.model, self._folder, changes.environment)


def _argument_notes(before: Program, after: Program) -> list[str]:
    words = after.config.get("arguments")
    if not isinstance(words, tuple) or words == before.config.get("arguments"):
        return []
    return [f"The script's arguments are now: {shlex.join(map(str, words)) or 'none'}"]
