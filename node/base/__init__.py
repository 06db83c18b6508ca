"""The base layer: shared types, their canonical encoding, cryptography, and the interfaces for I/O.

- `types`: the immutable values that all layers use, such as transactions, blocks and votes.
- `codec`: their canonical encoding.
- `crypto`: hashes, signatures, encryption and Merkle trees.
- `expressions`: the CEL conditions in contracts.
- `ports`: the interfaces for I/O, which `node.edge` implements.
- `errors`, `messages`: shared exceptions, and the codes and fields of user-facing messages.
- `buffers`: memory and temporary files for the models, updates and sums of a training round.
- `ml`: metrics, model selection, privacy accounting and noise, the inner loops of averaging, and the learner interface.
- `sandbox`: runs untrusted programs in sandboxed processes.

The other modules are small helpers that several packages share.
"""
