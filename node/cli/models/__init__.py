"""`lepton model`."""
