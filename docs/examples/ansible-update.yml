# Updates and reboots one host at a time. The protected VMs migrate live. The first failure ends the run.
#   ansible-playbook -i ansible-inventory.yml ansible-update.yml
# A host that has failed stays in maintenance. Repair it, run `corolistener maintenance NODE off`, and start again.
- name: Update and reboot
  hosts: cluster
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars:
    # Every other problem of `corolistener status` stops the run.
    harmless: [mirror-differs, versions-differ, vms-pinned, vms-starting, vms-unmanaged]
    state: "{{ status.stdout | from_json }}"
    node: "{{ state.node.id }}"
    problems: "{{ state.problems | rejectattr('code', 'in', harmless) | map(attribute='text') | list }}"
    errors: "{{ state.problems | selectattr('level', 'eq', 'error') | list }}"
    occupied: "{{ state.vms.nodes | selectattr('id', 'eq', state.node.id) | selectattr('vms') | list }}"
    absent: "{{ state.nodes | rejectattr('member') | list }}"
    stale_copies: "{{ state.mirrors | default([]) | map(attribute='copies') | flatten
                      | rejectattr('state', 'eq', 'current') | list }}"
    unprotected: "{{ state.vms.unprotected_by_node | selectattr('node', 'eq', state.node.id) | list }}"
  tasks:
    - name: Ask the cluster
      ansible.builtin.command: corolistener status --json
      register: status
      changed_when: false
      check_mode: false

    - name: Begin only on a healthy cluster
      ansible.builtin.assert:
        that: problems | length == 0 and stale_copies | length == 0
        fail_msg: "See `corolistener status`: {{ problems | join('; ') or 'a mirror is not in sync' }}"
        quiet: true

    - &spare_unprotected
      name: Take no unprotected VM down
      ansible.builtin.assert:
        that: unprotected | length == 0
        fail_msg: "The reboot would stop unprotected VMs. Shut them down first:
                   {{ unprotected | map(attribute='vms') | flatten | map(attribute='name') | join(', ') or 'see `virsh list`' }}"
        quiet: true

    - name: Fetch the lists of packages
      ansible.builtin.command: apt-get update --error-on=any
      changed_when: false

    # This comes before the update, which may restart corosync. It fails if a VM cannot migrate.
    - name: Move the VMs away
      ansible.builtin.command: corolistener drain {{ node }} --timeout 1h

    # Unlike dist-upgrade, this removes no package.
    - name: Update the packages
      ansible.builtin.command: apt-get upgrade --yes --with-new-pkgs -o Dpkg::Options::=--force-confold
      environment:
        DEBIAN_FRONTEND: noninteractive

    # Meanwhile, another host may have failed, or a user may have started a VM. The update may have restarted daemons.
    - name: Check that this host is empty, and that the others can go on alone
      ansible.builtin.command: corolistener status --json
      register: status
      changed_when: false
      until:
        - status.rc == 0
        - errors | length == 0
        - occupied | length == 0
        - absent | length == 0
        - stale_copies | length == 0
        - unprotected | selectattr('unknown') | list | length == 0
      retries: 12
      delay: 10

    - *spare_unprotected

    - name: Reboot
      ansible.builtin.reboot:
        reboot_timeout: 1800

    - name: Wait until the host is a member
      ansible.builtin.command: corolistener wait --quorate
      changed_when: false

    - name: End the maintenance
      ansible.builtin.command: corolistener maintenance {{ node }} off

    - name: Wait up to an hour until the cluster is healthy, and the mirrors are in sync
      ansible.builtin.command: corolistener status --json
      register: status
      changed_when: false
      until: status.rc == 0 and problems | length == 0 and stale_copies | length == 0
      retries: 360
      delay: 10
