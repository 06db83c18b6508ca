"""Local training: models, optimizers and initial parameters."""
