"""The ledger: executes blocks on the state, and verifies chains, headers, snapshots and proofs.

Everything here is deterministic: no clock, random numbers or disk. Start with `apply`.

- `apply`: builds and executes a block.
- `contracts`: the rules that transactions follow. Its README explains how to write one.
- `tree`, `overlay`: the state's Merkle tree, and the writes that are not committed yet.
- `certificates`, `inclusion`, `light_client`: verification of votes, of proofs, and of headers from the genesis on.
- `snapshot`: the state at one height, in parts that can be verified.
- `audit`: provable records of who had access to which data.
- `refounding`: continuing the state on a new chain after the quorum is lost.
- `messages`: user-facing wording for the contracts' refusals.
"""
