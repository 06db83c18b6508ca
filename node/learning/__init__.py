"""Trains models on this member's rows, in a separate process.

`learner` is the daemon's side. It and the modules that it uses import neither torch nor pyarrow, which a test checks,
because both need much memory. `child` is the process: it reads rows, trains and evaluates. Commands and scripts use its
modules directly.
"""
