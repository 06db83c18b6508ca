"""Adds the user's `--dir` or `--remote` to the commands that the output suggests, so that they work when pasted.

Only marked commands are rewritten. Plain text, such as a receipt or a report, may quote users, so a command in it gets
a closing note instead. See docs/internals/messages.md.
"""

import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from node.base.messages import ELSEWHERE, Message, render

WITHOUT_MEMBER: Final = ("login", "logout", "practice", "spawn", "verify")
"""The commands that are suggested with everything that they need."""

_COMMAND: Final = re.compile(r"(?<![\w./-])lepton ([a-z][a-z-]*(?: [a-z][a-z0-9-]*)?)")


class Suggestions:
    """Adapts the messages of one run of the command line.

    `option` chose the member, such as `("--dir", "north")`, and is empty unless it was on the command line. `commands`
    are those that accept it. Each has the subcommands that do, or none if all do.
    """

    def __init__(
        self,
        option: Sequence[str] = (),
        commands: Mapping[str, Collection[str]] | None = None,
        *,
        is_remote: bool = False,
    ) -> None:
        self._lepton = shlex.join(["lepton", *option])
        self._commands = commands if option and commands else {}
        self._is_remote = is_remote
        self._elsewhere: set[str] = set()
        self.closing_note = ""
        """How to run the commands that were not marked; empty if there were none."""

    def adapt(self, message: str) -> str:
        """The message as plain text, with its commands as this user types them."""
        shown = render(message, self._show)
        unwrapped = " ".join(shown.split())
        if any(map(self._lacks_option, _COMMAND.findall(unwrapped))):
            self.closing_note = f"To run a suggested command at this member, start it with: {self._lepton}"
        return shown

    def _show(self, part: Message) -> str | None:
        if self._is_remote and (part.kind, part.name) == ("option", "data"):
            return "--dataset NAME"  # The user's files are not on the server.
        if part.kind != "command":
            return None
        if part.name.endswith(ELSEWHERE):
            # Remembered, because the text may come back as part of a longer, plain one.
            self._elsewhere.add(part.name.removesuffix(ELSEWHERE))
        elif self._accepts_option(part.name):
            return f"{self._lepton} {part.name}"
        return None

    def _lacks_option(self, words: str) -> bool:
        return self._accepts_option(words) and not words.startswith(tuple(self._elsewhere))

    def _accepts_option(self, command: str) -> bool:
        name, _, subcommand = command.partition(" ")
        if name not in self._commands or name in WITHOUT_MEMBER:
            return False
        subcommands = self._commands[name]
        return not subcommands or subcommand in ("", *subcommands)
