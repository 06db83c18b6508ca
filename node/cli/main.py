"""The entry point of the command line. Reports every known error as one sentence, with exit code 1."""

import errno
import os
import resource
import sys
from pathlib import Path
from typing import Annotated, NoReturn

import typer

import node
from node.base.errors import EXPLAINED
from node.cli.common import MemberFolder, answered, legible, print_json
from node.cli.lazy_commands import MARKUP, LazyGroup
from node.cli.owner import explain_import, explain_refusal, work_as_owner

lepton = typer.Typer(
    name="lepton",
    cls=LazyGroup,
    no_args_is_help=True,
    rich_markup_mode=MARKUP,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
    help="""Build AI with other organisations: one daemon per organisation, no central server.

    Try it with several organisations on this machine:

        lepton spawn

    Found a network with two other organisations:

        lepton --dir north init --org north --listen 0.0.0.0:7400 --address north.example:7400

        lepton --dir north network found --name trio north/card.json east.json west.json --out trio.json

        lepton --dir north network sign trio.json      (each founder signs, then passes the file on)

        lepton --dir north network install trio.json   (each founder)

        lepton --dir north run
    """,
)


def _version(asked: bool) -> None:
    if asked:
        typer.echo(f"lepton {node.__version__}")
        raise typer.Exit


@lepton.callback()
def options(
    context: typer.Context,
    dir: Annotated[
        Path,
        typer.Option(
            "--dir",
            "-d",
            envvar="LEPTON_DIR",
            help="The folder with this member's keys, settings and data.",
            show_default=True,
            readable=False,
        ),
    ] = Path("lepton"),
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """Read the options that all commands have."""
    source = context.get_parameter_source("dir")
    is_named = source is not None and source.name != "DEFAULT"
    context.obj = MemberFolder(work_as_owner(dir, is_named=is_named, makes_it=context.invoked_subcommand == "init"))


def main() -> None:
    """Run the command line; exit code 0 only on success."""
    # No core dumps, which would write the opened keys to disk. Child processes inherit the limit.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        lepton()
    except EXPLAINED as error:
        # The message may quote a file or another member, hence `legible`.
        more = explain_refusal(error)
        _fail(legible(_describe(error) + ("" if more is None else f"; {more}")))
    except ImportError as error:
        if (words := explain_import(error)) is None:
            raise
        _fail(words)
    except UnicodeEncodeError as error:
        # Python accepts arguments in any encoding, because they may be file names, and fails only when it writes them.
        quoted = ascii(error.object[max(0, error.start - 20) : error.end + 20])
        _fail(f"{quoted} is not UTF-8 text: set the terminal to UTF-8 and type it again")
    except SystemExit as end:
        # The library has already reported wrong arguments and unanswered questions on standard error.
        cause = end.__context__
        if isinstance(cause, typer.Abort):
            _print_json_error("nothing was done: a question was not answered; most commands take --yes instead")
        elif (words := getattr(cause, "format_message", None)) is not None:
            _print_json_error(legible(words()))
            if (more := explain_refusal(end)) is not None:
                print(f"lepton: {more}", file=sys.stderr)
        raise


def _describe(error: Exception) -> str:
    """An error's message; for errors of the operating system one without its number, and with advice."""
    if not isinstance(error, OSError) or error.errno is None:
        return str(error)
    where = "" if error.filename is None else f": {os.fsdecode(error.filename)}"
    if error.errno == errno.ENOENT and where and not (folder := Path(os.fsdecode(error.filename)).parent).exists():
        # Name the folder, because the file may have a temporary name that the user does not know.
        return f"there is no folder {folder}"
    if error.errno == errno.ELOOP:
        return f"lepton does not follow symbolic links here; name the file itself{where}"
    full = "; free some space, then give the command again" if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
    return f"{error.strerror}{where}{full}"


def _fail(words: str) -> NoReturn:
    print(f"lepton: {words}", file=sys.stderr)
    _print_json_error(words)
    sys.exit(1)


def _print_json_error(words: str) -> None:
    """With --json, also print the error as a JSON document, unless the command has printed one."""
    if "--json" not in sys.argv or answered.get():
        return
    try:
        print_json({"error": words})
    except OSError:
        # The reader is gone or the disk is full. Discard what is buffered, or Python reports a second error at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
