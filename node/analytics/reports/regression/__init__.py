"""What the reports of all regressions share. `model.model_report` puts the parts together."""
