"""What users write before they propose anything. It needs neither a member nor a daemon.

- `drafts`: job files drafted from tables, schemas, scripts and Flower apps.
- `files`: readers and checks for the files that users write: jobs, studies, schemas and access rules.
"""
