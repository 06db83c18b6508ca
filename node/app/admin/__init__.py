"""Maintenance of a member: diagnostics, backups, audits and key rotation."""
