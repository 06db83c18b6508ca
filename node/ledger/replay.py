"""Verifies and executes the next certified block of a chain."""

from node.base.ports import StateReader, Verifier
from node.base.types import CertifiedBlock, Digest, Height
from node.ledger import apply, protocol, system
from node.ledger.certificates import verify_final
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.errors import ChainBroken, InvalidBlock, NewerProtocol, OtherCel


def follow(
    reader: StateReader,
    chain: Digest,
    parent: Digest,
    certified: CertifiedBlock,
    verify: Verifier,
    cel_version: str,
) -> apply.Executed:
    """Execute the block that follows the reader's state. Raises `ChainBroken` if it is not valid.

    `cel_version` is the installed version. Raises `OtherCel` if the block needs another one, and `NewerProtocol` if it
    needs a newer Lepton.
    """
    block, certificate = certified.block, certified.certificate
    height = system.head(reader).height + 1
    if block.header.height != height:
        raise ChainBroken(height, f"found block {block.header.height} instead")
    if (version := protocol.in_force(reader)) > protocol.LATEST:
        raise NewerProtocol(height, version, protocol.LATEST)
    adopted = membership.cel_version_at(view(reader, membership.NAME), Height(height))
    parameters = system.parameters(reader)
    decided_by = adopted or parameters.cel_version
    if decided_by != cel_version:
        raise OtherCel(height, decided_by, cel_version)
    members = apply.members_at_head(reader)
    position = apply.Position(
        chain=chain,
        height=Height(height),
        time_ms=block.header.time_ms,
        parent=parent,
        last_certificate=None,
        author=block.header.author,
        members=members,
        parameters=parameters,
    )
    try:
        executed = apply.execute_block(reader, position, block, verify)
    except InvalidBlock as error:
        raise ChainBroken(height, error.reason) from error
    if certificate.height != height or certificate.block != block.digest:
        raise ChainBroken(height, "the certificate is not for this block")
    if reason := verify_final(chain, members, certificate, verify):
        raise ChainBroken(height, reason)
    return executed
