"""What `network found` and `network join` share: they create the member if needed, and can go on as its daemon."""

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, NoReturn

import typer

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.app.folder.creation import LOOPBACK, create_member, listen_address
from node.app.folder.endpoints import DEFAULT_PORT, Endpoints, change_endpoints
from node.app.folder.settings import Folder, read_settings
from node.app.folder.settings_file import set_setting
from node.base.types import Card
from node.cli.basics import CommandError, print_note
from node.cli.common import prompt_new_passphrase, prompt_passphrase
from node.edge.storage import read_card

_PANEL = "For a new member"

Org = Annotated[
    str | None, typer.Option(help="Your organisation's name: a-z, 0-9, '-' and '_'.", rich_help_panel=_PANEL)
]
Address = Annotated[
    list[str] | None,
    typer.Option(
        help=f"The HOST or HOST:PORT that other members connect to; the default port is {DEFAULT_PORT}. The daemon "
        "listens on that port, on all interfaces. Repeatable.",
        rich_help_panel=_PANEL,
    ),
]
Listen = Annotated[
    str | None, typer.Option(help="The host:port to listen on instead, as behind a router.", rich_help_panel=_PANEL)
]
JoinListen = Annotated[
    str | None,
    typer.Option(
        help="The host:port for join requests. By default, the first invite picks it.", rich_help_panel=_PANEL
    ),
]
PassphraseFile = Annotated[
    Path | None,
    typer.Option(
        help="Read the key passphrase from this file (mode 600) instead of prompting.", rich_help_panel=_PANEL
    ),
]
Run = Annotated[bool, typer.Option("--run", help="Then run the member's daemon, as `lepton run` does.")]


def ask(question: str, option: str) -> str:
    """Prompt for a value that the command line lacks. Without a terminal, that is a usage error."""
    if not sys.stdin.isatty():
        raise typer.BadParameter("it is missing, and there is no terminal to ask for it", param_hint=option)
    answer: str = typer.prompt(question, err=True)
    return answer.strip()


def ask_for_address(if_empty: str) -> list[str] | None:
    """Prompt for the member's address, which may be left empty. Returns None if there is no terminal."""
    if not sys.stdin.isatty():
        return None
    question = f"HOST or HOST:PORT at which other members reach this machine (leave empty {if_empty})"
    answer: str = typer.prompt(question, default="", show_default=False, err=True)
    return answer.split()


@dataclass
class Newcomer:
    """The member of one command. It asks for the passphrase only once."""

    root: Path
    org: str | None
    join_listen: str | None
    passphrase_file: Path | None
    _typed: str | None = None

    @property
    def exists(self) -> bool:
        """Whether the folder is a member's, even a damaged one."""
        folder = Folder(self.root)
        return folder.settings.exists() or folder.card.exists()

    def ask_for_name(self) -> None:
        """Prompt for the organisation's name, if a member is to be created without one."""
        while self.org is None and not self.exists:
            name = ask("Your organisation's name", f"--org ({self.root} is not a member's folder yet)")
            try:
                self.org = parse_org(name)
            except InvalidArgument as error:
                print_note(str(error))

    def prepare(self, endpoints: Endpoints | None) -> None:
        """Create the member, or apply the options to the one that exists. Raises `ExplainedError`."""
        if self.exists:
            self._update(endpoints)
        else:
            self._create(endpoints or Endpoints(LOOPBACK, None))

    def passphrase(self, prompt: Callable[[], str] = prompt_passphrase) -> str:
        """The typed passphrase."""
        if self._typed is None:
            self._typed = prompt()
        return self._typed

    def run_daemon(self) -> NoReturn:
        """Replace this process with `lepton run`, whose memory must not have the organisation key."""
        words = [sys.executable, "-P", "-m", "node.cli", "--dir", str(self.root), "run"]
        if self._typed is not None:
            # Other users could read an argument or an environment variable.
            read_end, write_end = os.pipe()
            os.write(write_end, self._typed.encode())
            os.close(write_end)
            os.set_inheritable(read_end, True)
            words += ["--passphrase-fd", str(read_end)]
        sys.stdout.flush()
        sys.stderr.flush()
        os.execv(sys.executable, words)

    def _create(self, endpoints: Endpoints) -> None:
        assert self.org is not None, "the command has asked for it"
        card = create_member(
            self.root,
            self.org,
            listen=endpoints.listen,
            addresses=endpoints.addresses or (),
            passphrase_file=self.passphrase_file,
            prompt=lambda: self.passphrase(prompt_new_passphrase),
            join_listen=self.join_listen,
            outbound_only=endpoints.addresses == (),
        )
        print_note(f"Created member {card.body.org} in {self.root}. {_reach(card)}.")

    def _update(self, endpoints: Endpoints | None) -> None:
        """The same options are accepted again, so that a command that failed can be repeated."""
        settings = read_settings(self.root)
        if self.org not in (None, settings.org):
            raise CommandError(f"{self.root} is the folder of {settings.org}, not {self.org}: choose another --dir")
        if self.passphrase_file is not None:
            configured = None if settings.passphrase_file is None else (self.root / settings.passphrase_file).resolve()
            if configured != self.passphrase_file.resolve():
                raise CommandError(
                    f"{self.root} already has keys. Omit --passphrase-file, or set passphrase_file in its node.toml"
                )
        if endpoints is not None:
            change_endpoints(self.root, endpoints, self.passphrase)
            print_note(f"{_reach(read_card(Folder(self.root).card))}. If the daemon is running, restart it.")
        if self.join_listen is not None:
            set_setting(self.root, "join_listen", listen_address(self.join_listen))


def _reach(card: Card) -> str:
    return f"Peers connect to {', '.join(card.body.addresses)}" if card.body.addresses else "It only dials out"
