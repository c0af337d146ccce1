"""Flight recordings: a snapshot of a node's state plus every input since then, and their replay."""
