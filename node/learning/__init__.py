"""Local training, evaluation and prediction on a member's data.

A job's *recipe* (`spec.recipe`) specifies its columns, model and hyperparameters. A *program* is a user's Python file
that defines a custom PyTorch model.

- `spec`: what a job's participants agree on: recipe, model families, preprocessing, server optimizers and model file
  format.
- `data`: the pipeline from a member's data to validated batches.
- `program`: the loader for user-defined PyTorch programs, and the built-in ones.
- `trees`: gradient-boosted trees: histograms, growth from their sums, and prediction, without PyTorch.
- `metrics`: the formulas of the metrics, from labels and outputs.
- `training`: models, optimizers and initial parameters.
- `backends`: a `Backend` for networks, trees and scripts: all computation that depends on the model's family.
- `evaluation`: predictions, reports, dry runs, cross-validation, baselines and local fine-tuning, for any family.
- `export`: export to ONNX, PyTorch state dicts and XGBoost.
- `script`: `lepton.rounds`, and the program that runs a training script in a child process.
- `flower`: the adapter that runs a Flower ClientApp as a program.
- `adapter`: what `script` and `flower` share.
- `worker`: the training process, its DDP ranks, its host process on a Dask worker, and the daemon's client for it.

The daemon uses `worker.learner`, which runs each job in a `worker.process` subprocess. To keep the daemon small,
`worker.learner` and its imports must not load torch or pyarrow; a test checks this. Commands and scripts import the
other modules directly.
"""
