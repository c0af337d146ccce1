"""Parses the text of haproxy.cfg. No module here changes a file."""
