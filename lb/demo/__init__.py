"""`gossip-lb demo`: runs a cluster of local processes under load and counts the failed requests."""
