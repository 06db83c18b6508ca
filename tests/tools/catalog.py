"""A ledger on which members have registered tables, without daemons or rows."""

import os

from node.api.datasets.catalog import catalog_of
from node.base.codec import encode
from node.base.ports import Writes
from node.ledger.contracts import schemas, sharing
from node.ledger.system import MEMBERS_KEY, Quorums
from node.testing.contract_bench import ContractBench


def declared(name, type_, *, unit="", least=None, most=None, levels=(), meaning=""):
    return schemas.SchemaColumn(name, type_, unit, least, most, tuple(levels), meaning, True, True)


def table(name, columns, *, schema=None, kind="csv", label=""):
    """The call that registers a table. `columns` has the Arrow type of each name."""
    listed = tuple(sharing.Column(*column) for column in columns.items())
    return sharing.Register(name, os.urandom(32), sharing.Description(kind, label, "research", 1, 1, listed, schema))


class CatalogBench:
    def __init__(self, *orgs):
        self._bench = ContractBench(sharing.SHARING, orgs)
        self.state = self._bench.state
        self.keep_members(*orgs)

    def keep_members(self, *orgs):
        members = ContractBench(sharing.SHARING, orgs).members
        self.state.apply(Writes(((MEMBERS_KEY, encode(Quorums(members, members))),), ()))

    def schema(self, org, *columns):
        self._bench.call(org, "register", schemas.Register("codebook", "", columns), contract=schemas.SCHEMAS)
        return f"{org}/codebook/1"

    def add(self, data, columns, **description):
        org, name = data.split("/")
        self._bench.call(org, "register", table(name, columns, **description))

    def catalog(self, word=""):
        return catalog_of(self.state, word)
