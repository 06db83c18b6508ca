"""The contracts that every network runs. README.md in this folder explains how to write one.

| contract | subject |
|---|---|
| `membership` | members and their keys |
| `evidence` | proofs that a member signed conflicting votes (equivocation) |
| `schemas` | column definitions for data sets |
| `sharing` | data sets, their versions and authorizations |
| `privacy` | privacy budgets of data sets, and what jobs spent |
| `replicas` | which members hold encrypted replicas of data sets |
| `agreements` | data use agreements between organisations |
| `access` | access requests, grants and fetches |
| `rules` | organisations' own contracts, which decide access requests |
| `resources` | resource offers, leases and fair-share accounts |
| `tasks` | distributed tasks and the assignment of their items |
| `training` | training jobs and their rounds |
"""
