"""What all participants of a job agree on: the recipe, the preprocessing and the model file format."""
