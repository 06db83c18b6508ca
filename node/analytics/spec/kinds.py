"""The kinds of query."""

from typing import Final, Literal

Kind = Literal["count", "table1", "crosstab", "histogram", "correlation", "glm", "km", "cox", "validate"]
PRIVATE_KINDS: Final = ("count", "table1", "crosstab", "histogram", "glm", "km")
"""Those that a private study answers."""
