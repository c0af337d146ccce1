"""One backend whose servers can be overloaded, with and without the real judge of traffic.

`scenario` describes a run, `application` models a server, and `proxy` models HAProxy. `world` sends the
requests and drives the judge. There is no gossip cluster, so ten minutes take a fraction of a second.
"""
