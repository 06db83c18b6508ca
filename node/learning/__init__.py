"""Local training, evaluation and prediction on a member's data.

A job's *recipe* (`spec.recipe`) specifies its columns, model and hyperparameters. A *program* is a user's Python file
that defines a custom PyTorch model.

The daemon uses `worker.learner`, which runs each job in a `worker.process` subprocess. To keep the daemon small,
`worker.learner` and its imports must not load torch or pyarrow; a test checks this. Commands and scripts import the
other modules directly.
"""
