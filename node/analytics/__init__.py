"""Federated statistics: study plans, the queries that they permit, and their results. Nothing here imports torch.

- `spec`: what a study's participants agree on: the plan, queries, formulas and expressions.
- `sums`: the encoding of numbers, and the rounds of a procedure.
- `data`: reading a site's table, its cohorts, and drafting a plan.
- `queries`: a procedure for each kind of query, multiple imputation, and the disclosure rules.
- `private`: the Gaussian mechanism, and a procedure for each kind of differentially private query.
- `reports`: p-values, tables and figures, and their file formats. The output of each page format is frozen, because
  saved pages are verified with it.
- `worker`: the process that holds a site's rows, the daemon's client for it, and a rehearsal's workers in one process.
- `linkage`: private set intersection between two members.
"""
