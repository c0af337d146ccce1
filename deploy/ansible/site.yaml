# Sets up HAProxy in front of web servers. Run it again after changing the inventory or to upgrade gossip:
#   ansible-playbook -i deploy/ansible/inventory.yaml deploy/ansible/site.yaml
# The play needs root, so add -b if Ansible logs in as another user. It handles one host at a time, so that
# the load balancers always have servers, and it stops at the first failure.
- hosts: balancers:web
  serial: 1
  gather_facts: false
  roles: [gossip]
