"""What waits for a person at this member. `status`, the dashboard, notifications and metrics all read it."""
