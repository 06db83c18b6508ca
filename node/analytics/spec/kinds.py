"""The kinds of query."""

from typing import Literal

Kind = Literal["count", "table1", "crosstab", "histogram", "correlation", "glm", "km", "cox", "validate"]
