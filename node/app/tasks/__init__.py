"""Task files, built-in task programs, and the policy for which programs a member runs."""
