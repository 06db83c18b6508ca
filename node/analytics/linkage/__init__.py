"""Private set intersection between two members: their ids, the protocol, and the process that holds both.

The daemon imports only `client`, `messages` and `errors`. See docs/internals/linkage.md.
"""
