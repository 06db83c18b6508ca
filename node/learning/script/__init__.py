"""Runs a training script that keeps its own loop, and calls `lepton.rounds`.

The script is the main module of a child process of the job's worker, inside the same sandbox. The worker only
moves and checks the model, so its modules don't import torch.

| module | process | job |
|---|---|---|
| `program` | worker | a program's functions, which forward to the script |
| `site`, `state`, `devices` | worker | what it keeps between requests, the model as NumPy arrays, and the GPUs |
| `process` | worker, or the command that drafts | starts the script and sends it requests |
| `ranks` | worker | does the same for several ranks of a DDP script |
| `runner` | script | runs the file |
| `loop`, `session` | script | `lepton.rounds`, and its answers to the requests |
| `process_group`, `torchrun` | script | a rank's rendezvous and variables |
| `batching` | script | `lepton.batches` |
| `sums`, `summand` | script | `lepton.sum`, `lepton.load_sums` and `lepton.same` |
| `plan` | both | the file that tells the script its sums |
| `site_sums`, `collector` | worker | gets the script's values in round 0, and gives it the totals |
| `private_loop`, `private_training`, `private_classes` | script | `lepton.private` |
| `private_jobs` | worker | gives a private script its terms |
| `validator` | script | calls the script's `evaluate` |
| `batchnorm` | script | measures how far a round moves the running statistics |
| `returns` | script | notices when training discards the global model |
| `carried_classes` | script | finds the names of the classes in its model and data sets |
| `scoring_findings` | worker | finds why a score may not be the trained model's |
| `peft_adapter` | script | describes a PEFT adapter, for its export |
| `export/` | both | lets the script save the job's result |
| `frozen`, `sketches` | script, worker | compares frozen parameters up to rounding |
| `score_check`, `unsaved` | worker, script | tests that a new process repeats the score, and names what it lacks |
| `strays` | script | finds trained parameters outside the model |
"""
