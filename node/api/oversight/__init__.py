"""Describes and confirms permits, words the audit trail, and purges ended work."""
