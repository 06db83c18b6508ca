"""Runs the ClientApp of an unmodified Flower app as a program. Only `runtime` imports Flower, which is optional."""
