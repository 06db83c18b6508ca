"""Turns a member's data into validated, preprocessed batches."""
