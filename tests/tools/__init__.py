"""Tools to test and measure Lepton from a checkout. The package that users install does not contain them.

| package | command | what it does |
|---|---|---|
| `simulation` | `scripts/search consensus` | runs members in virtual time, with faults and adversaries |
| `fuzz` | `scripts/search fuzz` | gives damaged bytes to everything that reads foreign data |
| `power` | `scripts/search power` | cuts the power at every moment of a recorded run |
| `soak` | `scripts/search soak` | runs real daemons under load, with faults |
| `walk` | `scripts/walk` | types the commands of the manual |
| `suites` | `scripts/test` | selects the tests of a tier, and prepares what they need |
| `forking` | `scripts/test` | starts the tests' daemons, commands and workers from a fork server |

The modules are helpers that these packages and the tests share. Tools for people who write tests against Lepton are in
`node.testing`.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
"""The checkout. `python -m tests.tools...` works only there."""
