"""The log catalogue entries (daemon/catalogue) for VMs."""

from corolistener.daemon.catalogue_entry import ERROR, INFO, WARNING, Entry

VMS: dict[str, Entry] = {
    "vm-asked-to-shut-down": Entry(
        INFO, "A VM was asked to shut down, as if its power button was pressed.", fields=("vm", "generation")
    ),
    "vm-autostart-off": Entry(
        INFO, "Autostart was disabled for a VM, because the cluster, not libvirt, decides where the VM starts.", fields=("vm",)
    ),
    "vm-bound": Entry(
        WARNING,
        "A VM can be migrated, but no other node can start it: its firmware variables or its TPM state are only on this node.",
        "Keep these files on `[vms] shared_storage`. `<nvram>` in the VM definition sets the path of the firmware variables.",
        fields=("vm", "why"),
    ),
    "vm-console-moved": Entry(
        WARNING,
        "The fixed port of a VM's console is in use on this node. The VM has started with another port.",
        "`virsh domdisplay NAME` shows the port. The definition is unchanged.",
        fields=("vm", "why"),
    ),
    "vm-crashed": Entry(
        WARNING,
        "A VM has stopped unexpectedly.",
        "Check the VM's log in /var/log/libvirt. The VM is restarted up to three times within ten minutes.",
        fields=("vm", "crashes"),
    ),
    "vm-definition-not-kept": Entry(
        WARNING,
        "The definition of a VM cannot be sent to the other nodes, so no other node can start the VM.",
        "Shorten the definition, or free space on the disk named in the log entry.",
        fields=("vm", "why"),
    ),
    "vm-definition-replaced": Entry(
        WARNING,
        "A VM last ran on another node, and this node had a different definition of it. The cluster's definition replaces it.",
        "Edit a VM only on its own node. The replaced text is in definitions/vm-NAME in the state directory.",
        fields=("vm", "why"),
    ),
    "vm-definition-restored": Entry(
        WARNING,
        "libvirt has lost the definition of a VM that runs here. The daemon restores the definition.",
        "Find out what removed files from /etc/libvirt/qemu.",
        fields=("vm",),
    ),
    "vm-definition-stays": Entry(
        WARNING,
        "A VM belongs on another node now, and libvirt refuses to remove its definition here, for the reason shown.",
        "Delete the item named in the log entry from this node if it is not needed, then run `virsh undefine NAME`.",
        fields=("vm", "why"),
    ),
    "vm-failed": Entry(
        ERROR,
        "An operation on a VM has failed, for the reason shown. It will be retried.",
        "`corolistener vm show NAME` shows the hypervisor's error message.",
        fields=("vm", "operation", "why"),
    ),
    "vm-forgotten": Entry(
        INFO, "The cluster no longer manages a VM. The log entry shows where it runs.", fields=("vm", "node", "why")
    ),
    "vm-frozen": Entry(
        WARNING,
        "It is not clear which instance of a VM is the valid one. The cluster changes no instance until an operator decides.",
        "Destroy the wrong instance with `virsh destroy` on its node.",
        fields=("vm", "node", "why"),
    ),
    "vm-given-up": Entry(
        WARNING,
        "This node cannot keep a VM running. Another node tries next.",
        "Fix the reported problem, then run `corolistener vm start NAME`.",
        fields=("vm", "why"),
    ),
    "vm-medium-missing": Entry(
        WARNING,
        "A CD or floppy image is not on this node, so the VM has started here with an empty drive.",
        "Copy the file to this node, or keep it on shared storage; then insert it with `virsh change-media`.",
        fields=("vm", "medium"),
    ),
    "vm-memory-discarded": Entry(
        WARNING,
        "The saved memory of a VM was older than its disks. The memory was discarded, and the VM was booted instead.",
        "No action is needed. Memory saved with `virsh managedsave` can be restored only on the same node.",
        fields=("vm", "why"),
    ),
    "vm-metadata-wrong": Entry(
        WARNING,
        "The corolistener metadata of a VM has an unknown element or value, which is ignored.",
        "`corolistener vm set NAME` writes correct metadata.",
        fields=("vm", "why"),
    ),
    "vm-moved": Entry(INFO, "A VM has moved to another node.", fields=("vm", "node", "generation")),
    "vm-moves": Entry(INFO, "A VM has started moving to another node.", fields=("vm", "node", "to", "live")),
    "vm-not-moved": Entry(
        WARNING,
        "A VM has not moved, for the reason shown. It stays on its node.",
        "`corolistener plan` shows which nodes can take it.",
        fields=("vm", "node", "to", "why"),
    ),
    "vm-not-ours": Entry(INFO, "The cluster does not manage a VM, for the reason shown.", fields=("vm", "why")),
    "vm-owed": Entry(
        WARNING,
        "A VM should run and no node can take it, for the reason shown.",
        "Free up capacity on a node, or relax the policy of the VM; `corolistener plan` shows what fits.",
        fields=("vm", "why"),
    ),
    "vm-paused": Entry(
        WARNING,
        "A user or an error has suspended a VM. The field `times` counts the consecutive suspensions.",
        "After an I/O error, free up space on the VM's storage. If a user suspended the VM, run `corolistener vm start NAME`.",
        fields=("vm", "times", "why"),
    ),
    "vm-placed": Entry(INFO, "A VM was assigned to another node.", fields=("vm", "node", "was", "generation", "why")),
    "vm-process-ended": Entry(
        WARNING,
        "libvirt lost track of a VM running on this node. The VM's process was terminated, and the VM is restarted.",
        "Find out what removed files from /run/libvirt/qemu.",
        fields=("vm", "pid"),
    ),
    "vm-resumed": Entry(INFO, "A suspended VM was resumed.", fields=("vm", "generation")),
    "vm-started": Entry(INFO, "A VM has started on this node.", fields=("vm", "generation")),
    "vm-stopped": Entry(INFO, "A VM has stopped on this node.", fields=("vm", "generation")),
    "vm-rogue": Entry(
        WARNING,
        "A VM runs here, but the cluster has assigned it to another node.",
        "Destroy it here, or move the VM with `corolistener vm migrate`.",
        fields=("vm", "belongs"),
    ),
    "vm-suspended": Entry(INFO, "A VM is suspended.", fields=("vm", "generation")),
}
