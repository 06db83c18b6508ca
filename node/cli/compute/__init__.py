"""`lepton task`, `resource` and `program`."""
