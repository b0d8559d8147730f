# Sets the README's cluster up. A later run joins new and reinstalled hosts, and changes nothing on the others.
# It founds a cluster only if every host of the inventory answers, and none has one.
#   ansible-playbook -i ansible-inventory.yml ansible-setup.yml
- name: Set the cluster up
  hosts: cluster
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    members: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('settings.stat.exists')
                 | map(attribute='inventory_hostname') | list }}"
    inviter: "{{ (members + ansible_play_hosts) | first }}"
  tasks:
    - name: Find out which hosts are in the cluster
      ansible.builtin.stat:
        path: /etc/corolistener/corolistener.toml
      register: settings

    # Two clusters on one share would both start the VMs.
    - name: Found no cluster unless every host has answered
      ansible.builtin.assert:
        that: members | length > 0 or groups.cluster | difference(ansible_play_hosts) | length == 0
        fail_msg: "{{ groups.cluster | difference(ansible_play_hosts) | join(', ') }} may have a cluster: run without --limit"
        quiet: true
      run_once: true

    - name: Prepare the new hosts
      when: not settings.stat.exists
      block:
        - name: Copy the package
          ansible.builtin.copy:
            src: "{{ package }}"
            dest: /root/corolistener.deb
            mode: "0644"

        - name: Install the packages
          ansible.builtin.shell: |
            set -e
            apt-get update
            apt-get install --yes /root/corolistener.deb libvirt-daemon-system qemu-system-x86 virtinst nfs-common
          environment:
            DEBIAN_FRONTEND: noninteractive

        - name: Put the share into fstab
          ansible.builtin.lineinfile:
            path: /etc/fstab
            regexp: '^[^#\s]+\s+{{ share | regex_escape }}\s'
            line: "{{ nfs_export }} {{ share }} nfs vers=4.1,hard"

        - name: Mount the share
          ansible.builtin.shell: mountpoint --quiet {{ share | quote }} || mount --mkdir {{ share | quote }}

    # The token is a secret. So no_log hides `init` and `join`, and a second task shows their errors.
    - name: Get a token
      when: inventory_hostname == inviter and members != ansible_play_hosts
      block:
        - name: Found the cluster, or ask a member for a token
          ansible.builtin.command: corolistener init --yes {{ '' if members else init_options }}
          register: init
          changed_when: members | length == 0
          failed_when: false
          no_log: true

        - name: Check the result of init
          ansible.builtin.assert:
            that: init.rc == 0
            fail_msg: "{{ init.stderr | default('init did not run', true) }}"
            quiet: true

    - name: Add the new hosts
      when: inventory_hostname != inviter and not settings.stat.exists
      vars:
        invitation: "{{ hostvars[inviter].init.stdout }}"
      block:
        - name: Join the cluster
          ansible.builtin.command:
            cmd: "{{ invitation | regex_findall('corolistener join [^\\s]+') | last }} --yes"
            stdin: "{{ invitation.split() | last }}"
          register: join
          throttle: 1
          failed_when: false
          no_log: true

        - name: Check the result of join
          ansible.builtin.assert:
            that: join.rc == 0
            fail_msg: "{{ join.stderr | default('join did not run', true) }}"
            success_msg: "{{ join.stdout_lines | select('match', 'Failover:|Missing:') | join(' ') }}"

    - name: Check that every host is a member
      ansible.builtin.command: corolistener wait --quorate --timeout 2min
      changed_when: false
