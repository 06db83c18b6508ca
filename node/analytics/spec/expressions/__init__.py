"""The expressions of derived columns and formulas: a small part of R, which is parsed and never run as code."""
