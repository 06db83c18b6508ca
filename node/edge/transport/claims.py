"""Call metadata in which the caller states its identity."""

from collections.abc import Iterable

from node.base.types import OrgId, is_org_id
from node.edge.transport.credentials import Identity

ORG_KEY = "lepton-org"
CHAIN_KEY = "lepton-chain"
VERSIONS_KEY = "lepton-versions"
REPLACES_CONNECTION_KEY = "lepton-renews"
"""Present if this connection replaces a working one after a certificate renewal."""

Metadata = tuple[tuple[str, str], ...]


def claim(identity: Identity, *, renews: bool = False) -> Metadata:
    """The metadata for our own calls."""
    metadata: Metadata = (
        (ORG_KEY, identity.org),
        (CHAIN_KEY, identity.chain.hex()),
        (VERSIONS_KEY, str(identity.versions)),
    )
    return (*metadata, (REPLACES_CONNECTION_KEY, "1")) if renews else metadata


def claimed_values(metadata: Iterable[tuple[str, str | bytes]]) -> dict[str, str]:
    """The text entries of a call's metadata. If a key is repeated, the last one counts."""
    return {key: value for key, value in metadata if isinstance(value, str)}


def claimed_org(values: dict[str, str]) -> OrgId | None:
    """The organisation that the caller claims to be; None if it names none, or an invalid one."""
    org = values.get(ORG_KEY, "")
    return OrgId(org) if is_org_id(org) else None
