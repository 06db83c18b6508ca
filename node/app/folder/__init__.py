"""A member's folder: its settings, creation, lock, vault and approved data."""
