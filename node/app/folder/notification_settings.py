"""The `[notifications]` table of `node.toml`."""

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field


class Notifications(BaseModel):
    """Messages to this member's people. See docs/monitoring.md#send-notifications."""

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    urls: Annotated[tuple[str, ...], Field(repr=False)] = ()
    """Apprise URLs, such as `["mailto://smtp.north.example?from=lepton@north.example&to=dpo@north.example"]`."""
    urls_file: str | None = None
    """A file with more URLs, one on each line, for those that contain a password or token. Other users must not be able
    to read it."""
    remind_hours: Annotated[float, Field(gt=0, allow_inf_nan=False)] = 24
    """How long a decision may wait before its one reminder."""
    stall_minutes: Annotated[float, Field(gt=0, allow_inf_nan=False)] = 10
    """How long the ledger may be unable to make a block before that is reported."""
