# Deploys a new version to one host at a time, without dropping requests:
#   ansible-playbook -i INVENTORY deploy/ansible/rolling.yaml -e service=shop -e release=v42 -e check=/health
# The play stops at the first host on which the deploy fails.
#
# service  The name of the service. For a host with the tags role and port, the name of its backend.
# unit     The systemd unit to restart. The default is the name of the service.
# release  The name of the new version, by which a bad release stops itself. Optional.
# check    A path that must respond with 2xx or 3xx before the host gets traffic. By default, / must keep a status below 500.
# check_assets  If true, the stylesheets and scripts of that page must load too. Optional.
# check_ignore  A path prefix that the check skips, or a list of prefixes. With /, there is no default check. Optional.
- hosts: web
  serial: 1
  gather_facts: false
  tasks:
    - name: Replace {{ service }} while no load balancer uses this host
      ansible.builtin.command: >-
        gossip deploy --service {{ service | quote }}
        {% if release is defined %}--release {{ release | quote }}{% endif %}
        {% if check is defined %}--check {{ check | quote }}{% endif %}
        {% if check_assets | default(false) | bool %}--check-assets{% endif %}
        {% for prefix in [check_ignore | default([])] | flatten %}--check-ignore {{ prefix | quote }} {% endfor %}
        -- systemctl restart {{ unit | default(service) | quote }}
