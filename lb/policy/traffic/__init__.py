"""Finds failing, hung and busy servers by their traffic. No I/O. Start with `judge` and `states`."""
