"""Trial starts: whether libvirt and QEMU on this node would start a definition.

`domxml-to-native` prepares a start up to QEMU's command line, and calls no hook. It is not free of effects: libvirt 9 and 11
create a tap device for each interface and run its script, open a TPM of the host, and open the volumes of pools. `harmless`
takes these parts out. The needs of a VM cover them, and what libvirt examines only in a real start: files, huge pages, pinned
processors, security drivers, and the secret of a TPM.

libvirt does not know QEMU's ROM files and block modules. So `packages` runs QEMU as `nobody`, with an empty machine and one
such device. All VMs share these answers.

A trial does not see a damaged image, a rule of AppArmor or SELinux, a hook that refuses, or wrong arguments in
`<qemu:commandline>`. Xen has no trials. A failover does not wait for a trial; only `plan` answers "not known yet".
"""
