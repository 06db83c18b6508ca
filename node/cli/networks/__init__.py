"""`lepton network`."""
