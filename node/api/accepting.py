"""The argument `accept` of the client's methods. See docs/findings.md."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

from node.api.session import Session
from node.app.folder.audit_trail import ACCEPTED_EVENT
from node.app.folder.settings import Folder
from node.base.findings.acceptance import accepting

P = ParamSpec("P")
T = TypeVar("T")


def takes_accept(method: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run a method with the findings that its keyword argument `accept` names, and add them to the audit trail.

    An approval uses `accepting` instead, because the daemon audits its acceptances with the decision.
    """

    @functools.wraps(method)
    async def call(*arguments: P.args, **options: P.kwargs) -> T:
        owner: Any = arguments[0]
        accept: Any = options.get("accept", ())
        with accepting(accept):
            result = await method(*arguments, **options)
        session: Session = owner._session
        # Drafts and predictions also work without a member.
        if accept and Folder(session.folder).settings.exists():
            await session.record(ACCEPTED_EVENT, what=method.__qualname__.lower(), accepted=accept)
        return result

    return call
