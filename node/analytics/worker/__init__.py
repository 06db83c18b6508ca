"""The process that holds a site's rows for one study, and the daemon's client for it. Neither imports torch."""
