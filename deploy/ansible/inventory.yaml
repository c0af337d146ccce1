# The hosts for site.yaml. See the role's defaults/main.yaml for all variables.
# Create the cluster's key next to this file: (umask 077; head -c 32 /dev/urandom | base64 >gossip.key)
all:
  vars:
    gossip_key: "{{ lookup('file', inventory_dir ~ '/gossip.key') }}"
balancers:
  hosts:
    lb-1:
  vars:
    gossip_settings:
      GOSSIP_LB_LISTEN: ":80"
      GOSSIP_LB_TAKE_OVER: true        # replaces haproxy.cfg, and keeps a copy
web:
  hosts:
    web-1:
    web-2:
  vars:
    gossip_tags: {role: backend, port: 80}
