"""The commands that permit, limit and end the use of a member's data."""
