"""Reproduces the memberlist baseline of the Rapid paper's experiments (Suresh et al., USENIX ATC'18)."""
