"""The command that adds an optional feature to an installed Lepton.

It names the extra's packages. The path `.` works only inside a checkout, and the name `lepton` belongs to an unrelated
project in the package index.
"""

import shlex
from typing import Final

_SQLALCHEMY: Final = "SQLAlchemy>=2.0.36"
EXTRAS: Final = {
    "flower": ("flwr>=1.42,<1.43",),
    "mysql": (_SQLALCHEMY, "PyMySQL>=1.1,<2"),
    "notifications": ("apprise>=2",),
    "oidc": ("Authlib>=1.10",),
    "onnx": ("onnx>=1.18", "onnxscript>=0.6"),
    "postgresql": (_SQLALCHEMY, "psycopg[binary]>=3.2"),
    "readstat": ("pyreadstat>=1.3.8",),
    "s3": ("s3fs>=2025.3",),
    "sql": (_SQLALCHEMY,),
}
"""The requirements of the extras that messages advise, as in pyproject.toml."""


def install_extra(name: str) -> str:
    """The command to run in Lepton's environment, from any folder."""
    return f"pip install {shlex.join(EXTRAS[name])}"
