"""One member's part in a refounding: `founding` for a founder, and `following` for a member that comes later."""
