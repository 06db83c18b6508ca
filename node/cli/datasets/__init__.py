"""`lepton data` and `lepton schema`."""
