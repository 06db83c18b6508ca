"""The archives of `lepton backup` and `lepton restore`. See docs/internals/backups.md."""
