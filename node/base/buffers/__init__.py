"""Room for the models, updates and sums of a training round.

- `mapped`: views of the files of large models, which all participants know.
- `pages`: memory that is reused from round to round.
- `spool`: encrypted temporary files, which replace that memory if the model is large.
- `storage`: the interface of both, and the choice between them.
- `views`: reading and concatenating any of these without a copy.
"""
