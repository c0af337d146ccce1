"""Both programs with pairwise combinations of all their settings, used, reloaded and started twice."""
