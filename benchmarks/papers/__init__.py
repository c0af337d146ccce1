"""Reproduces the tables and plots of published papers by running our protocol code in the simulator."""
