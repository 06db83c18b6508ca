"""`lepton spawn` and `lepton practice`: networks on one machine."""
