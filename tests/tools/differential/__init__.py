"""Compares Lepton with a plain PyTorch loop, on programs that are generated from a seed.

`cases` draws a program from `template`, with its job and data. `observe` runs it on Lepton, and `plain` repeats each
round without Lepton's code, from the same base model and in the same batch order. `compare` asserts that they agree.
"""

import pytest

pytest.register_assert_rewrite("tests.tools.differential.compare")
