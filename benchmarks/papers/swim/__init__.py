"""Reproduces figures 2 to 4 of the SWIM paper (Das, Gupta, Motivala: DSN 2002)."""
