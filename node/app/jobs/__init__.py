"""A member's training jobs: proposes, continues and describes them."""
