"""Renders a plan as the text of haproxy.cfg, and verifies that text. No module here does I/O."""
