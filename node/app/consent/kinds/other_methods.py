"""The contract methods that belong to no kind of permit."""

from typing import Final

from node.app.consent.kinds.method import Method, Publishes, TakesBack, nothing

OTHER_METHODS: Final = {
    "evidence.report": Method(Publishes.NOTHING),
    "resources.offer": Method(Publishes.DECISION),
    "resources.offer-with-bandwidth": Method(Publishes.DECISION),
    "resources.apply": Method(Publishes.DECISION),
    "resources.apply-with-bandwidth": Method(Publishes.DECISION),
    "resources.lend": Method(Publishes.NOTHING),
    "resources.renew": Method(Publishes.NOTHING),
    "resources.release": Method(Publishes.DECISION, takes_back=TakesBack("release of lease {lease}", nothing)),
    "schemas.register": Method(Publishes.DECISION),
    "sharing.share": Method(Publishes.DECISION),
}
