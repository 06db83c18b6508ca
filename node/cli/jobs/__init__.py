"""`lepton job` and `lepton simulate`."""
