"""The command line's entry point. Prints each expected error as one line and exits with code 1."""

import errno
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated, NoReturn, cast

import typer

import node
from node.base.errors import EXPLAINED
from node.base.extras import NotInstalled, explained_imports, is_complete, optional_imports
from node.base.no_folder import NO_FOLDER
from node.cli.basics import (
    CommandError,
    MemberFolder,
    accept_any_text,
    adapt,
    error_code,
    json_printed,
    print_json,
    print_note,
    sanitize,
    suggestions,
)
from node.cli.lazy_commands import COMMANDS, HELP_OPTIONS, MARKUP, WORDS, RootGroup
from node.cli.owner import explain_import, explain_permission_error, work_as_owner
from node.cli.suggestions import Suggestions
from node.cli.verbose import set_verbose

with optional_imports("resource"):
    import resource

_CREATING = (("network", "found"), ("network", "join"))
"""The subcommands that can create a member's folder."""


lepton = typer.Typer(
    name="lepton",
    cls=RootGroup,
    no_args_is_help=True,
    rich_markup_mode=MARKUP,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": HELP_OPTIONS},
)


def _print_version(requested: bool) -> None:
    if requested:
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
            help="The member's folder: its keys, settings and data.",
            show_default=True,
            readable=False,
        ),
    ] = Path("lepton"),
    remote: Annotated[
        str,
        typer.Option(
            envvar="LEPTON_REMOTE",
            metavar="URL",
            help="Work with the member at this address instead of a folder, after `lepton login`.",
        ),
    ] = "",
    verbose: Annotated[
        bool,
        typer.Option("--verbose", help="Also show details, such as block heights and hashes. May follow any command."),
    ] = False,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    """Federated learning across organisations, without a central server.

    To try it on this machine, run `lepton spawn`. To start a real network, one organisation founds it and invites the
    others:

        north$ lepton network found --run   # asks for names and an address
        north$ lepton network invite        # prints INVITE
        east$  lepton network join INVITE --run
        west$  lepton network join INVITE --run
        north$ lepton network admit east west

    To train a model, one member proposes a job, and each participant approves it with its own data:

        north$ lepton job new patients.csv --label disease --out job.toml
        north$ lepton job propose job.toml  # prints JOB
        each$  lepton job approve JOB --data patients.csv

    Statistics need a study, which is approved once for many queries:

        north$ lepton study new patients.csv --out study.toml
        north$ lepton study propose study.toml  # prints STUDY
        each$  lepton study approve STUDY --data patients.csv
        north$ lepton stats table1 age sex --by disease

    An **agreement** is terms that members sign, a **contract** is your rules for deciding requests, a **permit** is
    your own record of an allowed use, and an **approval** is a decision that waits for a colleague to confirm it.

    For details and an example, run `lepton COMMAND --help`.
    """
    set_verbose(verbose)
    suggestions.set(Suggestions())
    folder_from, remote_from = (getattr(context.get_parameter_source(name), "name", "") for name in ("dir", "remote"))
    if remote_from == "COMMANDLINE" and not remote:
        raise CommandError("--remote needs an address, such as https://lepton.north.example")
    if remote and folder_from == remote_from:
        raise CommandError("specify either --dir (LEPTON_DIR) or --remote (LEPTON_REMOTE)")
    if remote and folder_from != "COMMANDLINE":
        context.obj = _remote_member(context, remote, is_option=remote_from == "COMMANDLINE")
        return
    # For `spawn`, the option names the folder of a whole network.
    if folder_from == "COMMANDLINE" and context.invoked_subcommand != "spawn":
        suggestions.set(Suggestions(("--dir", str(dir)), dict.fromkeys(COMMANDS, ())))
    if not is_complete():
        context.obj = MemberFolder(dir)
        return
    is_named = folder_from not in ("", "DEFAULT")
    words = context.meta[WORDS]
    is_new = context.invoked_subcommand in ("init", "restore") or words[:2] in _CREATING
    context.obj = MemberFolder(work_as_owner(dir, is_named=is_named, is_new=is_new))


def _remote_member(context: typer.Context, url: str, *, is_option: bool) -> MemberFolder:
    """Raises `CommandError` unless the command works remotely."""
    from node.app.operations.table import remote_commands
    from node.cli.remote.commands import needs_server

    words, root = context.meta[WORDS], cast(RootGroup, context.command)
    if command := needs_server(words, getattr(root.get_command(context, words[0]), "commands", ()), HELP_OPTIONS):
        undo = "omit --remote" if is_option else "unset LEPTON_REMOTE"
        raise CommandError(
            f"`lepton {command}` needs the server: run it there. To run it on a member on this machine, {undo}"
        )
    option = ("--remote", url) if is_option else ()
    suggestions.set(Suggestions(option, remote_commands(), is_remote=True))
    return MemberFolder(NO_FOLDER, url)


def main() -> None:
    """Run the command line."""
    if sys.platform != "win32":
        # No core dumps, which would write decrypted keys to disk. Child processes inherit the limit.
        with suppress(NotInstalled):
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    accept_any_text()
    suggestions.set(Suggestions())
    try:
        with explained_imports():
            # Click would expand `~`, `*` and `%%` on Windows, which changes formulas.
            lepton(prog_name="lepton", windows_expand_args=False)
    except EXPLAINED as error:
        message = _describe(error)
        if (advice := explain_permission_error(error)) is not None:
            message += f"; {advice}"
        _fail(message, error_code(error))
    except ImportError as error:
        if (explanation := explain_import(error)) is None:
            raise
        _fail(explanation, "import-error")
    except UnicodeEncodeError as error:
        # Python accepts arguments in any encoding, because they may be file names, and fails only when it writes them.
        quoted = ascii(error.object[max(0, error.start - 20) : error.end + 20])
        _fail(f"{quoted} is not UTF-8 text: set the terminal to UTF-8 and try again", "not-utf8")
    except SystemExit as exit_error:
        # Typer has already reported usage errors and aborted prompts on standard error.
        cause = exit_error.__context__
        if isinstance(cause, typer.Abort):
            _print_json_error(
                "cancelled: a prompt was not answered; most commands accept --yes to skip it", "cancelled"
            )
        elif (format_message := getattr(cause, "format_message", None)) is not None:
            _print_json_error(sanitize(format_message()), "usage-error")
            if (advice := explain_permission_error(exit_error)) is not None:
                print(f"lepton: {advice}", file=sys.stderr)
        raise
    finally:
        if note := suggestions.get().closing_note:
            print_note(note)


def _describe(error: Exception) -> str:
    """Format an error. For an `OSError`, omit the errno and add advice where there is some."""
    if not isinstance(error, OSError) or error.errno is None or error.strerror is None:
        return str(error)
    where = "" if error.filename is None else f": {os.fsdecode(error.filename)}"
    if error.errno == errno.ENOENT and where and not (folder := Path(os.fsdecode(error.filename)).parent).exists():
        # Name the folder, because the file may have a temporary name that the user does not know.
        return f"the folder {folder} does not exist"
    if error.errno == errno.ELOOP:
        return f"symbolic links are not allowed here{where}; use the path of the file itself"
    if sys.platform == "win32" and isinstance(error, PermissionError) and error.filename2 is not None:
        return f"cannot replace {error.filename2}: close it in the program that has it open, or choose another name"
    advice = "; free some space and try again" if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
    return f"{error.strerror}{where}{advice}"


def _fail(message: str, code: str) -> NoReturn:
    # The message may quote a file or another member, so it is sanitized.
    print(f"lepton: {sanitize(adapt(message))}", file=sys.stderr)
    _print_json_error(sanitize(message), code)
    sys.exit(1)


def _print_json_error(message: str, code: str) -> None:
    """With --json, also print the error as a JSON document, unless the command has printed one."""
    if "--json" not in sys.argv or json_printed.get():
        return
    try:
        print_json({"error": message, "code": code})
    except OSError:
        # Broken pipe or full disk. Discard the buffer, or Python reports a second error at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
