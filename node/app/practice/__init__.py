"""Runs networks of real daemons on this machine, for `lepton spawn`, scripts and tests.

`processes` starts and stops daemons. `command` implements `lepton spawn`, whose data sets are in `scenarios`.
`practice` and `examples` implement `lepton practice`.
"""
