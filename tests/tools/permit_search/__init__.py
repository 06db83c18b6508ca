"""A seeded search for leaks: one real member gets forged ledger states and peer requests.

`run` draws the steps, `world` has the members, and `forgeries` changes their ledger. `cells`, `sharing`,
`analyses`, `lineage` and `months` have the steps of the themes, each with an oracle. See docs/internals/testing.md.
"""
