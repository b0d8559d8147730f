# The hosts and the values for ansible-setup.yml and ansible-update.yml. List every node of the cluster.
cluster:
  hosts:
    n1:
      ansible_host: 192.0.2.1
    n2:
      ansible_host: 192.0.2.2
  vars:
    ansible_user: root
    ansible_python_interpreter: /usr/bin/python3
    package: corolistener.deb # the file on this machine, beside the playbook or with its full path
    nfs_export: 192.0.2.10:/srv/vms # export it to the hosts' addresses alone: a guest that reaches it could write every disk
    share: /srv/vms
    # --softdog displaces any hardware watchdog. Leave it out if all hosts have one.
    init_options: --name vms --vms qemu:///system --shared-storage {{ share }} --softdog
