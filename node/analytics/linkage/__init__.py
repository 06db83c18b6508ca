"""Private set intersection between two members: their ids, the protocol, and the process that holds both.

- `ids`, `normalization`: reading a table's id columns, and the form in which ids are compared.
- `protocol`, `group`: the messages of each purpose, and the arithmetic of Curve25519; both without I/O.
- `outputs`, `tables`: building the table of a deduplicated or matched data set.
- `process`, `client`: the process that holds a member's ids and keys, and the daemon's client for it.

The daemon imports only `client`, `messages` and `errors`. See docs/internals/linkage.md.
"""
