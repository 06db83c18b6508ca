"""Computes metrics from labels and predictions, for every kind of model."""
