- name: Read the host's architecture
  ansible.builtin.command: dpkg --print-architecture
  register: gossip_architecture
  changed_when: false
  check_mode: false
  when: gossip_folder != ""

- name: Copy the packages
  ansible.builtin.copy:
    src: "{{ gossip_folder }}/{{ item }}_{{ gossip_version }}_{{ gossip_architecture.stdout }}.deb"
    dest: /var/cache/apt/{{ item }}.deb
    mode: "0644"
  loop: "{{ gossip_programs }}"
  when: gossip_folder != ""

- name: Ask the apt repository what is new
  ansible.builtin.command: apt-get update
  changed_when: false
  when: gossip_folder == ""

# Use apt-get, because Ansible's apt module installs one file at a time, and both packages must have the same
# version. HAProxy is installed as a recommended package. Listing it here would also upgrade and restart it.
- name: Install the packages
  ansible.builtin.command: >-
    apt-get install -y --install-recommends --allow-downgrades
    -o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=60
    {% for name in gossip_programs %}
    {{ '/var/cache/apt/%s.deb' % name if gossip_folder else name ~ ('=' ~ gossip_version if gossip_version else '') }}
    {% endfor %}
  environment: {DEBIAN_FRONTEND: noninteractive, LC_ALL: C}
  register: gossip_installed
  changed_when: "'Setting up ' in gossip_installed.stdout"

- name: Write the settings
  ansible.builtin.copy:
    dest: /etc/gossip/{{ 'lb' if gossip_balancer else 'agent' }}.env
    content: |
      # Written by Ansible
      {% for name, value in (gossip_own_settings | combine(gossip_settings)).items() if value != "" %}
      {{ name }}={{ value | to_json(ensure_ascii=False) }}
      {% endfor %}
    mode: "0640"
  register: gossip_written

# The agent runs as an unprivileged user, so it needs a file that all users can read.
- name: Write the settings file
  ansible.builtin.copy:
    dest: /etc/gossip/{{ 'lb' if gossip_balancer else 'agent' }}.toml
    content: "{{ gossip_config }}"
    mode: "{{ '0640' if gossip_balancer else '0644' }}"
    validate: "{{ 'gossip-lb run --print-config --lb-config' if gossip_balancer else 'gossip agent --print-config --config-file' }} %s"
  when: gossip_config != ""
  register: gossip_config_written

- name: Write the key
  ansible.builtin.copy:
    dest: /etc/gossip/gossip.key
    content: "{{ gossip_key }}\n"
    mode: "0600"
  no_log: true
  when: gossip_key != ""
  register: gossip_key_written

- name: Switch HAProxy on
  ansible.builtin.systemd_service: {name: haproxy, enabled: true, state: started}
  when: gossip_balancer

- name: Switch the service on, or restart it with what has changed
  ansible.builtin.systemd_service:
    name: "{{ 'gossip-lb' if gossip_balancer else 'gossip-agent' }}"
    enabled: true
    state: "{{ 'restarted' if gossip_written is changed or gossip_config_written is changed or gossip_key_written is changed else 'started' }}"
