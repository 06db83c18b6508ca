"""Predictions, metrics, cross-validation, and local-only and centralized baselines."""
