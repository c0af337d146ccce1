"""The directory of haproxy.cfg, and the small files in which gossip-lb keeps its state there."""
