"""The argument `accept` of the client's methods. See docs/findings.md."""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import Any

from node.api.session import Session
from node.app.folder.audit_trail import ACCEPTED_EVENT
from node.app.folder.settings import Folder
from node.base.findings.acceptance import accepting
from node.base.read_hints import HEADER_FINDING


def takes_accept[**P, T](method: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run a method with the findings that its keyword argument `accept` names, and add them to the audit trail.

    An approval uses `accepting` instead, because the daemon audits its acceptances with the decision.
    """

    @functools.wraps(method)
    async def call(*arguments: P.args, **options: P.kwargs) -> T:
        owner: Any = arguments[0]
        accept: Any = options.get("accept", ())
        if options.get("accept_header"):
            accept = [HEADER_FINDING, *([accept] if isinstance(accept, str) else accept)]
        async with audited_accepting(owner._session, method.__qualname__.lower(), accept):
            return await method(*arguments, **options)

    return call


@asynccontextmanager
async def audited_accepting(session: Session, what: str, accept: Sequence[str]) -> AsyncIterator[None]:
    """Like `accepting`. If the block succeeds, the audit trail records the acceptances with the call `what`."""
    with accepting(accept):
        yield
    # Drafts and predictions also work without a member.
    if accept and Folder(session.folder).settings.exists():
        await session.record(ACCEPTED_EVENT, what=what, accepted=accept)
