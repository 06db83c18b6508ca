"""The contract of the HTTP API, which its server and its client share."""
