"""Measures how many broadcasts miss a member, with our choice of gossip targets and with memberlist's."""
