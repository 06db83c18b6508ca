"""The web dashboard that each daemon serves.

Like the command line, it reads and acts through the operator API.
"""

from node.web.listening import Dashboard

__all__ = ["Dashboard"]
