"""The contract methods that belong to no kind of permit."""

from typing import Final

from node.app.consent.kinds.method import Method, Publishes

OTHER_METHODS: Final = {
    "evidence.report": Method(Publishes.NOTHING),
    "schemas.register": Method(Publishes.DECISION),
    "sharing.share": Method(Publishes.DECISION),
}
