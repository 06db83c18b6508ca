"""A seeded search for failures of secure, robust, private and exact jobs. See `scripts/search training --help`.

The training engines and the contract are real, and time is virtual (`tests.tools.training`). `scenario` draws a job and
its faults from a seed, `run` injects them, `oracles` checks the outcome, and `bugs` breaks rules to test the oracles.
`queries` has the world and the oracles of exact jobs.
"""
