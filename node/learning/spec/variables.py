"""Environment variables that a training script reads. This module imports nothing, so that scripts start fast."""

ROUNDS_VARIABLE = "LEPTON_ROUNDS"
"""The number of the job's last round, counting the rounds of the jobs that it continues."""
EVALUATION_VARIABLE = "LEPTON_EVALUATION"
"""Set while a finished model is scored on data that is given only for that."""
WORKERS_VARIABLE = "LEPTON_WORKERS"
"""The number of ranks that train together."""
