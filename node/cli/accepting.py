"""On a terminal, asks whether to accept the findings that have stopped a command."""

from typing import Any

import typer

from node.base.errors import ExplainedError
from node.base.findings.acceptance import HOW_TO_ACCEPT
from node.base.messages import Message, render
from node.cli.basics import CommandError, adapt, is_interactive, sanitize


def ask_for_acceptances(command: Any) -> None:
    """Add the question to a command that has `--accept`, or to such loaded commands of a group."""
    if hasattr(command, "commands"):
        for subcommand in filter(None, command.commands.values()):
            ask_for_acceptances(subcommand)
        return
    if all(parameter.name != "accept" for parameter in command.params):
        return
    invoke = command.invoke

    def invoke_asking(context: Any) -> Any:
        # A finding stops a command before it acts, so the command can run again.
        while True:
            try:
                return invoke(context)
            except ExplainedError as error:
                accepted = [*(context.params["accept"] or ())]
                offered = [value for value in _acceptances(error.message) if value not in accepted]
                if not offered or not _may_ask(context):
                    raise
                _ask(error.message, offered)
                context.params["accept"] = [*accepted, *offered]

    command.invoke = invoke_asking


def _acceptances(message: Message) -> list[str]:
    return [remedy.value for remedy in message.remedies if remedy.argument == "accept" and remedy.value]


def _may_ask(context: Any) -> bool:
    return is_interactive() and not context.params.get("yes") and not context.params.get("json")


def _in_question(part: Message) -> str | None:
    if part.name == HOW_TO_ACCEPT:
        return ""  # The question replaces this advice.
    return adapt(part) if part.kind in ("command", "option") else None


def _ask(message: Message, offered: list[str]) -> None:
    causes = render(message, _in_question)
    typer.echo(sanitize(causes.strip()), err=True)
    if not typer.confirm(sanitize(f"Accept {', '.join(offered)}, and go on?", keep_newlines=False), err=True):
        raise CommandError("cancelled; nothing was changed")
