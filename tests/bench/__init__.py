"""`scripts/bench`: measures Lepton against what the same machine can do without it.

Both are measured in the same run, and the results are ratios. Each part has a module, which `parts` lists.
This file imports nothing, because every process that a part starts would pay for it.
"""
