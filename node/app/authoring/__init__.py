"""What users write before they propose anything. It needs neither a member nor a daemon."""
