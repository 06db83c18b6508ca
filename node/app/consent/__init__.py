"""What this member's people allow, and how that is enforced."""
