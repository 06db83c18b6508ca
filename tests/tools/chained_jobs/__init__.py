"""A seeded search for failures of whole sealed queries and chained tree jobs: `scripts/search training --only members`.

Whole members run in virtual time, with consensus, journals and files; only their workers run inline (`world`).
`scenario` draws the faults, `workloads` has the jobs and their results on the pooled rows, and `run` plays them.
`last_sender` is the dishonest member, `oracle` checks every sum, and `bugs` breaks rules to test the checks.
"""
