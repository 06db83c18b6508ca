"""Small helpers that all of `node.app` uses: units, timestamps and package versions."""
