"""The worker process that trains for a job, and the daemon's client for it."""
