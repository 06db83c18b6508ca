"""Asks the gate before anything leaves."""
