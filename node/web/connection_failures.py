"""Classifies the connection errors of gRPC and the operating system, which are available only as text."""

import re

PARSED_CHARACTERS_MAX = 600
"""Other members can choose some of these texts, so the cost of matching must be bounded."""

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
