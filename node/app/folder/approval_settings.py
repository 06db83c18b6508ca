"""The `[approvals]` table of `node.toml`."""

from pydantic import BaseModel, ConfigDict, Field


class ApprovalSettings(BaseModel):
    """Who must agree before this member's data is used or shared. See docs/people.md#two-approvers."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    people: int = Field(default=1, ge=1, le=2, strict=True)
    """1 or 2. With 2, each approval needs two different approvers, neither of whom is the proposer."""
