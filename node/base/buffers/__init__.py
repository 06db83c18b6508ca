"""Room for the models, updates and sums of a training round.

- `pages`: memory that is reused from round to round.
- `spool`: encrypted temporary files, which replace that memory if the model is large.
- `storage`: the interface of both, and the choice between them.
"""
