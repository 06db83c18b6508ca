"""Data sets on a server."""

from node.api.data import Data
from node.api.remote.forwarding import remote


@remote("data")
class RemoteData(Data):
    """The catalog. The other methods of `Data` need the server."""
