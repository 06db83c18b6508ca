"""Recognizes the messages that the daemon and the ledger format in English, so that pages can translate them."""

import re
from functools import cache

PARSED_CHARACTERS_MAX = 600
"""Other members can choose some of these texts, so the cost of matching must be bounded."""

TEMPLATES = (
    # Keys, versions and the vote log.
    "the {name} key on the ledger is missing here: restore its file, or run lepton keys rotate {same}",
    "the organisation key on the ledger has changed: if you did not renew it, the old one was stolen; ask the members "
    "to suspend this organisation, and then to admit its card with a new key",
    "the TLS certificate has expired, so only membership transactions are accepted: run lepton keys rotate tls",
    "the TLS certificate expires in {days}: run lepton keys rotate tls",
    "the network uses protocol version {used}, but this version of Lepton supports up to {latest}: install a newer "
    "Lepton and start the daemon again",
    "the network evaluates contracts with CEL {used}, but {installed} is installed and may give different results: "
    "install cel-expr-python {same} and start the daemon again",
    "the vote log was lost; to avoid voting twice, voting resumes at height {height}{advice}",
    "the vote log {fate}: {count} of {needed} required peers have reported their height{advice}",
    # What a member is doing.
    "preparing",
    "training",
    "loading its data",
    "waiting for the ledger",
    "waiting for {members}",
    "evaluating the final model",
    "computing its histograms",
    "epoch {number} of {count}",
    "receiving from {org}",
    "computing the model of round {number}",
    # Why a job ended.
    "withdrawn by its proposer",
    "stopped by its proposer",
    "stopped by its proposer before any training round was done",
    "stopped by its proposer, who did not wait for a model",
    "the data cannot be prepared: {reason}",
    "the members derived different preparations from the same statistics",
    "the members derived different models from the same results",
    "only {count} of the participants can still take part and the job asks for {minimum}",
    "every member that holds one of the round's sums has left",
    "too many contributors have left to unmask the round's sum",
    "{who} left and the job asks for {minimum}",
    # Why a tree job waits.
    "No connection to {members}. Every sum of {job} needs all participants, so it waits for any that is offline, and "
    "then continues. To end it without a model, run: lepton job leave {id}",
    "{proposer} has stopped this job. It ends with the trees so far after a few more sums, which need everyone. "
    "To end it now without a model, {same} can run: lepton job stop {id}",
    # Notes on a member's data.
    "Your data is still loading. Training continues without it, and this member joins when it is ready.",
    "no examples are held out, so you cannot evaluate the job's models: add examples or groups",
    "no examples are held out, so you cannot evaluate the job's models: give the program an evaluation",
    "column {name}: no values",
    "column {name}: all training rows have label {label}; unless another participant has rows with label {others}, "
    "the model will always predict {same}",
)
"""Each is a format string in the source of the daemon. A test fails if its wording changes there."""

FAILURES = (
    ("proxy", "The connection through the HTTP proxy failed."),
    ("dns", "Its host name cannot be resolved."),
    ("certificate|handshake", "The TLS handshake failed, perhaps because a certificate has changed."),
    ("connection refused|connect call failed", "The connection was refused. Its daemon may be stopped."),
    ("timed out|timeout|deadline|no hello|no answer|nothing arrived", "It does not respond."),
    ("unreachable|no route", "There is no network route to it."),
    ("version", "It runs an incompatible version of Lepton."),
    ("permission_denied|unauthenticated|no longer allowed", "The connection was not authorized."),
    ("closed|reset|ended|cancel|shutting down|shutdown|goaway", "The connection was closed."),
)
"""Patterns in gRPC's and the transport's errors, and what they mean. The first match applies."""
UNKNOWN_FAILURE = "The connection failed."


def connection_failure(failure: str | None) -> str:
    """A sentence for a peer's connection error, whose text the peer may have chosen. Empty if there is none."""
    if not failure:
        return ""
    # Host names could match a pattern.
    text = re.sub(r"\S+:[0-9]+", "", failure[:PARSED_CHARACTERS_MAX].lower())
    return next((sentence for pattern, sentence in FAILURES if re.search(pattern, text)), UNKNOWN_FAILURE)


def parse(message: str) -> tuple[str, dict[str, str]]:
    """The template and the values that give this message. An unknown message is its own template."""
    if len(message) <= PARSED_CHARACTERS_MAX:
        for template in TEMPLATES:
            if match := _pattern(template).fullmatch(message):
                return template, match.groupdict()
    return message, {}


@cache
def _pattern(template: str) -> re.Pattern[str]:
    # The groups are atomic, each with the text that follows it, so matching takes linear time.
    first, *rest = re.split(r"\{(\w+)\}", template)
    groups = [
        f"(?>(?P<{name}>.+?){re.escape(text)})" if text else f"(?P<{name}>{'[0-9]+' if name == 'height' else '.*'})"
        for name, text in zip(rest[::2], rest[1::2], strict=True)
    ]
    return re.compile(re.escape(first) + "".join(groups))
