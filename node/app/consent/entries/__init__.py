"""Builds the journal's entries, without I/O."""
