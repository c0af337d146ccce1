"""Starts, uses, reloads and restarts both programs with pairwise combinations of all their settings."""
