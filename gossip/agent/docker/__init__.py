"""Announce the labelled Docker or Podman containers of this host as services; start with `watcher`."""
