"""A site's rows: reading them against a plan, selecting cohorts, and drafting a plan."""
