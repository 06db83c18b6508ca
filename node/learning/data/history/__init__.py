"""History features: lags and rolling summaries of a member's own rows."""
