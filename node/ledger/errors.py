"""Errors of the ledger.

    LedgerError
        InvalidGenesis   a genesis file that breaks a rule, or that not all founders signed
        Unacceptable     a transaction that cannot be in a block now
        InvalidBlock     a block whose header does not match the result of executing it
        Diverged         a certified block that this member's state cannot reproduce
        ChainBroken      a stored chain that is wrong at some height
        OtherCel         a chain that needs another version of CEL than the installed one
        NewerProtocol    a chain that needs a newer version of Lepton
        Unprovable       something that this member does not store, or has pruned
        Untrusted        a proof, snapshot or backup that cannot be verified from the genesis
        RefoundingRefused  a successor that this member must not sign or follow

A contract that refuses a transaction in a valid block raises `Rejected`: see `node.ledger.contracts.contract`.
"""

from node.base.errors import ExplainedError


class LedgerError(ExplainedError):
    """The base class of the ledger's errors."""


class InvalidGenesis(LedgerError):
    """The genesis is not valid; the message says which rule it breaks."""


class Unacceptable(LedgerError):
    """The transaction cannot be in a block now."""

    def __init__(self, code: str, reason: str) -> None:
        """`code` is an error code such as `expired`; `reason` is the message for the operator."""
        super().__init__(f"{code}: {reason}")
        self.code = code
        self.reason = reason


class InvalidBlock(LedgerError):
    """The block's header does not match the result of executing it. If a peer sent the block, this is its fault."""

    def __init__(self, reason: str) -> None:
        """`reason` names the header field or the rule."""
        super().__init__(reason)
        self.reason = reason


class ChainBroken(LedgerError):
    """A stored chain is not valid; `height` is the first wrong block."""

    def __init__(self, height: int, reason: str) -> None:
        """`reason` says what is wrong at `height`."""
        super().__init__(f"height {height}: " + reason)  # Keeps the commands that `reason` marks.
        self.height = height
        self.reason = reason


class OtherCel(LedgerError):
    """From some height on, contracts were evaluated with another version of CEL, so blocks cannot be verified here.

    This does not mean that the chain is wrong.
    """

    def __init__(self, height: int, decided_by: str, installed: str) -> None:
        """`height` is the first such block; the others are versions of cel-expr-python."""
        super().__init__(
            f"the chain is valid below height {height}, but from there on contracts use CEL {decided_by}, and the "
            f"installed {installed} may give different results: to verify the rest, install "
            f"cel-expr-python {decided_by}"
        )
        self.height = height


class NewerProtocol(LedgerError):
    """From some height on, the chain uses rules that this software lacks. This does not mean that it is wrong."""

    def __init__(self, height: int, version: int, supported: int) -> None:
        """`height` is the first such block."""
        super().__init__(
            f"from height {height} on, the network uses protocol version {version}, but this version of Lepton "
            f"supports up to {supported}: install a newer Lepton"
        )
        self.height = height


class Unprovable(LedgerError):
    """This member does not store the data that the proof needs."""


class RefoundingRefused(LedgerError):
    """The network cannot be refounded in this way; the message says why."""


class Untrusted(LedgerError):
    """A proof, snapshot or backup cannot be verified from the genesis. The message names the first failed check."""


class Diverged(LedgerError):
    """This member cannot reproduce a block that a quorum has certified, so its own state is wrong."""
