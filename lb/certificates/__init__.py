"""Finds the TLS certificates that certbot, lego or an operator provide, and prepares them for HAProxy."""
