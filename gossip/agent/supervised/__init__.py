"""The agent under ``gossip run`` or ``init``. `gossip.run` is its parent process."""
