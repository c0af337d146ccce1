"""`--take-over`: replaces an existing haproxy.cfg, and carries its settings over."""
