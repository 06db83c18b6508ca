"""What an approver reads before approving a study or a job.

`summary` lays out every `Review`, `study` and `job` supply its answers, and `questions` asks for the confirmation.
"""
