"""The CPU time of everyday work, relative to an earlier commit."""
