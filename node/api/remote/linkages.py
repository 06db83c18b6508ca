"""Linkages on a server."""

from node.api.linkages import Linkages
from node.api.remote.forwarding import remote


@remote("linkages", inherits=("wait",))
class RemoteLinkages(Linkages):
    """The methods of `Linkages`."""
