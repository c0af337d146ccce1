"""The SWIM membership protocol with the Lifeguard extensions, compatible with memberlist.

This package implements probing, suspicion, gossip and anti-entropy (push/pull). It does no I/O and reads no
clock. Start reading at `gossip.swim.node`, which explains how the parts fit together.
"""
