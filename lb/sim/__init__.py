"""Load balancers for the simulated cluster. They run the same policy as the real load balancer.

A *site* is a simulated cluster with load balancers, application servers and clients. `fleet` attaches these
to a `gossip.sim` cluster, and `generator` creates random scenarios. `availability`, `routing` and
`change_invariants` check the outcome.

`deploys` runs the real ``gossip deploy`` on a site. `deploy_generator` creates the scenarios for that.
`deploy_invariants`, `rollout_invariants` and `recovery_invariant` check them.
"""
