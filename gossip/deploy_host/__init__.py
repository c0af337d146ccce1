"""The I/O of deploys: the real host for the procedures in `gossip.deploy`, and the readiness check."""
