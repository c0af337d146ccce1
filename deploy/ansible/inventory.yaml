# The hosts for site.yaml. See the role's defaults/main.yaml for all variables.
balancers:
  hosts:
    lb-1:
  vars:
    gossip_settings:
      GOSSIP_LB_LISTEN: ":80"
      GOSSIP_LB_TAKE_OVER: true        # replaces haproxy.cfg, and keeps a copy
      GOSSIP_LB_WAIT_FOR_SERVER: 30s   # requests wait while all servers restart
web:
  hosts:
    web-1:
    web-2:
  vars:
    gossip_tags: {role: backend, port: 80}
