"""All contracts of the ledger, by name."""

from collections.abc import Mapping

from node.ledger.contracts.access import ACCESS
from node.ledger.contracts.agreements import AGREEMENTS
from node.ledger.contracts.contract import Contract
from node.ledger.contracts.evidence import EVIDENCE
from node.ledger.contracts.linkages import LINKAGES
from node.ledger.contracts.membership import MEMBERSHIP
from node.ledger.contracts.privacy import PRIVACY
from node.ledger.contracts.replicas import REPLICAS
from node.ledger.contracts.resources import RESOURCES
from node.ledger.contracts.rules import RULES
from node.ledger.contracts.schemas import SCHEMAS
from node.ledger.contracts.sharing import SHARING
from node.ledger.contracts.studies import STUDIES
from node.ledger.contracts.tasks import TASKS
from node.ledger.contracts.training import TRAINING

CONTRACTS: Mapping[str, Contract] = {
    contract.name: contract
    for contract in (
        ACCESS,
        AGREEMENTS,
        EVIDENCE,
        LINKAGES,
        MEMBERSHIP,
        PRIVACY,
        REPLICAS,
        RESOURCES,
        RULES,
        SCHEMAS,
        SHARING,
        STUDIES,
        TASKS,
        TRAINING,
    )
}
