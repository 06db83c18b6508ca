"""The newcomer's side of joining: the wait for admission, the download up to a checkpoint, and the roster's code."""
