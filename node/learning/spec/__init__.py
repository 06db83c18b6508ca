"""What all participants of a job agree on: the recipe (training config), preprocessing and model format."""
