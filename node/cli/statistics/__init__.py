"""`lepton stats`."""
