# Variables that you can override for a host or a group in the inventory.
gossip_balancer: "{{ 'balancers' in group_names }}"   # gossip-lb beside HAProxy, or else an agent
gossip_seeds: "{{ groups.balancers | default([]) | difference([inventory_hostname]) }}"   # members to join, by names that the hosts resolve
gossip_tags: {}       # {role: backend, port: 80}
gossip_services: {}   # {shop: 8001, blog: 8002}
gossip_key: ""        # what `gossip keygen` prints, the same on all hosts; keep it in a vault
gossip_settings: {}   # all others, by the names of their variables: {GOSSIP_LB_LISTEN: ":80"}
gossip_config: ""     # the text of lb.toml on a balancer, or of agent.toml; if empty, the file is left alone
gossip_version: ""    # without one, the newest of the site's own apt repository
gossip_folder: ""     # of the packages on this machine, in the place of a repository; needs gossip_version
