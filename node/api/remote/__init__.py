"""The client for a member on another machine, through its HTTP API. See docs/remote.md."""

from node.api.remote.errors import Forbidden, NeedsServer, RemoteError, Unauthorized
from node.api.remote.member import RemoteMember

__all__ = ["Forbidden", "NeedsServer", "RemoteError", "RemoteMember", "Unauthorized"]
