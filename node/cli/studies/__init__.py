"""`lepton study`."""
