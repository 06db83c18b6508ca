"""Generalized linear models and Cox models, fitted by Newton's method from sums."""
