"""The figures and pages of format 4."""
