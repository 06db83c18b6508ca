"""Files that users write or exchange: jobs, schemas, rules, invites, audits and proofs."""
