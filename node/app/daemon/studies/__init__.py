"""A member's part in studies. See docs/internals/statistics.md.

`approval` prepares a study's approval, and `data` keeps its rows in a worker. `checks` decides about each query, and
`agent` submits those decisions. `documents` has what the operator reads. The training engine runs the rounds.
`amendments` compares a study with its earlier versions, and `owners` with studies that have other owners.
`refreshing` answers refreshes, and `following` decides whether the daemon may approve one.
"""
