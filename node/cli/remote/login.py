"""`lepton login` and `lepton logout`: keep a token for `--remote` in the user's configuration folder."""

import asyncio
import os
import shlex
import sys
from pathlib import Path
from typing import Annotated

import typer

from node.api.http.shapes import Identity
from node.api.remote import RemoteMember
from node.api.remote.logins import find_login, logins_file, server_url, store_logins, stored_logins
from node.cli.basics import CommandError, print_note, print_text
from node.cli.remote.secret_prompt import prompt_secret

LINE_CHARACTERS_MAX = 4096


def add_to(lepton: typer.Typer) -> None:
    """Register the commands."""
    lepton.command()(login)
    lepton.command()(logout)


def login(
    url: Annotated[str, typer.Argument(help="The address of the member's dashboard.")],
    ca_file: Annotated[
        Path | None, typer.Option(help="Trust the certificates in this PEM file instead of the system's.")
    ] = None,
) -> None:
    """Store a token for working with a member from this machine.

    Asks for the token, or reads it from standard input, and checks it with the server. An admin creates one with
    `lepton user add NAME --token`. See docs/remote.md.

    Example: lepton login https://lepton.north.example
    """
    url = server_url(url)
    if sys.stdin.isatty():
        token = prompt_secret("Token")
    elif not (token := _piped_token()):
        raise CommandError("no token was given: run this command in a terminal, or pipe the token into it")
    entered = find_login(url, token, ca_file)

    async def identify() -> Identity:
        async with RemoteMember(url, token=entered.token, ca_file=entered.ca_file, say=print_note) as member:
            return await member.whoami()

    user = asyncio.run(identify())
    store_logins({**stored_logins(), url: entered})
    if os.environ.get("LEPTON_TOKEN"):
        print_note("LEPTON_TOKEN is set, and is used instead of this token until you unset it.")
    print_text(
        f"Logged in to {user['org']} as {user['name']} ({', '.join(user['roles'])}). The token is in {logins_file()}.\n"
        f"To use it, run: lepton --remote {shlex.quote(url)} status\n"
        f"To omit that option, run: {_set_remote(url)}"
    )


def logout(
    context: typer.Context,
    url: Annotated[str, typer.Argument(help="The server's address. Default: that of --remote, or the only one.")] = "",
) -> None:
    """Delete a stored token from this machine.

    The token stays valid until it expires, or an admin revokes it.

    Example: lepton logout https://lepton.north.example
    """
    logins = stored_logins()
    url = url or context.obj.remote or (next(iter(logins)) if len(logins) == 1 else "")
    if not url or logins.pop(url := server_url(url), None) is None:
        known = f"name one of: {', '.join(logins)}" if logins else "there is none"
        raise CommandError(f"no stored login was selected; {known}")
    store_logins(logins)
    print_text(f"Deleted the token for {url} from this machine. It stays valid until it expires or is revoked.")


def _piped_token() -> str:
    # Windows PowerShell may begin with a byte order mark.
    return sys.stdin.buffer.readline(LINE_CHARACTERS_MAX).decode("utf-8-sig", errors="replace").strip()


def _set_remote(url: str) -> str:
    if sys.platform == "win32":
        return f"$env:LEPTON_REMOTE = '{url}'"
    return f"export LEPTON_REMOTE={shlex.quote(url)}"
