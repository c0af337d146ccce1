# Deploys a new version to one host at a time, without dropping requests:
#   ansible-playbook -i INVENTORY deploy/ansible/rolling.yaml -e service=shop
# The play stops at the first host on which the deploy fails.
- hosts: web
  serial: 1
  gather_facts: false
  tasks:
    - name: Replace {{ service }} while no load balancer uses this host
      ansible.builtin.command: gossip deploy --service {{ service }} -- systemctl restart {{ service }}
