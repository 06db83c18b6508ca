"""The web dashboard that each daemon serves.

Like the command line, it acts through the operator API, and reads from that API or from the member's folder.
"""

from node.web.listening import Dashboard

__all__ = ["Dashboard"]
