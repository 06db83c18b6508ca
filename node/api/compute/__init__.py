"""The parts of tasks that concern remote users: their submissions, and the archive of results."""
