"""Reproduces tables IV to VII of the Lifeguard paper (Dadgar, Phillips, Currey: arXiv 1707.00788v2, 2018)."""
