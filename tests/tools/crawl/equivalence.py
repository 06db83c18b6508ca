"""Which addresses and forms are so alike that the crawl tries only one of them."""

import re
from dataclasses import dataclass
from urllib.parse import parse_qsl, urlsplit

from tests.tools.crawl.checks import operation_of

ID = re.compile(r"\b[0-9a-f]{8,64}\b")
REVIEWED = re.compile(r"\.(approve|confirm|grant|sign|support)$")
"""The actions whose confirmation shows the record's terms, and so differs for each."""
SLOW = ("jobs.new", "models.predict_here", "resources.lease", "studies.new")
"""These start a process or wait, so a brief crawl only compares their forms with the operations' rows."""


@dataclass(frozen=True, slots=True)
class Equivalence:
    """A thorough crawl opens every record, and so every dead link. A brief one opens one record of each kind."""

    kinds: dict[str, tuple]
    """The kind of each block, transaction and permit, by its address. Even a thorough crawl opens one of each."""
    is_thorough: bool = True

    @classmethod
    async def at(cls, client):
        """The thorough one for a member."""
        kinds = {}
        for height in range(1, (await client.status())["height"] + 1):
            block = await client.ledger.block(height)
            kinds[f"/history/blocks/{height}"] = ("block", any(not one["accepted"] for one in block["receipts"]))
            for one in block["receipts"]:
                address = f"/history/transactions/{one['transaction']}"
                kinds[address] = ("transaction", one["contract"], one["method"], one["accepted"])
                kinds[f"{address}/proof.json"] = ("proof",)
        for permit in await client.permits.list(all=True):
            kinds[f"/permits?id={permit['id']}"] = ("permit", permit["kind"], permit["state"])
        return cls(kinds)

    def starts(self):
        """An address of each kind. A crawl that skips equivalent blocks would not find them all."""
        if not self.is_thorough:
            return []
        transactions = {kind: address for address, kind in self.kinds.items() if kind[0] in ("block", "transaction")}
        return list(transactions.values())

    def of_address(self, address):
        path = urlsplit(address).path
        pattern = re.sub(r"\d+", "", ID.sub("", path))
        parameters = frozenset(dict(parse_qsl(urlsplit(address).query)))
        if not self.is_thorough or "language" in parameters:
            return pattern, parameters
        if path.startswith("/history/audit") or "metric" in parameters:
            # Each audit starts a process.
            return pattern, parameters
        return self.kinds.get(address, address)

    def is_submitted(self, form):
        return self.is_thorough or operation_of(form) not in SLOW

    def of_form(self, form):
        action = operation_of(form) or form.action
        names = frozenset(field.name for field in form.fields)
        if self.is_thorough and REVIEWED.search(action):
            return action, names, frozenset(form.hidden.values())
        return action, names, form.hidden.get("kind")
