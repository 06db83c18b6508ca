"""The commands that set up, monitor and back up a member."""
