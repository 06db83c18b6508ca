"""Runs training jobs by performing the effects of `core.scheduling` and `core.averaging`.

Start with `engine`, the event loop, which follows the ledger through `jobs`. `rounds` starts each round's work items as
steps, and `dispatch` passes them to `preprocessing`, `trainer` or `all_reduce`. These leave what a job computes to one
of the `algorithms`, which reaches this member's data through `site`. `loading` loads that data across rounds, and
`models` provides base models. `pieces` and `serving` exchange data with other members. `files` and `updates` store
models and updates, `retention` restores and prunes them, and `results` offers them to the operator. `egress` explains
the policy's refusals. `isolation` confines errors to their job, and `report` holds what the operator sees.

The queries of studies are jobs too. They run beside the current training job, and are in none of its reports.
"""
