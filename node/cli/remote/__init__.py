"""Working with a member from another machine."""
