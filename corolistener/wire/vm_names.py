"""The part of wire/names that describes VMs and their hosts. Commands decode the layout with this part alone."""

from corolistener.core.model import vm, vm_later
from corolistener.core.placement import layout
from corolistener.wire.codec import Shape
from corolistener.wire.later import OF_VM

VM_NAMES: dict[type, str | Shape] = {
    layout.Layout: "hosts takers vms frozen absent leaving",
    vm.Vm: "name memory_kib cpus priority start_order storages together apart nodes definition uuid later",
    vm_later.VmLater: OF_VM.shape,
    vm_later.Copy: "sha256 node moving",
    vm.Network: "need devices local",
    vm.BridgeBlock: "bridge command is_certain",
    vm.Processor: "vendor features absent",
    vm.Capacity: (
        "node memory_kib cpus storages reserved_memory_percent cpu_overcommit_percent vm_limit lacks unmanaged_kib "
        "memory_overcommit_percent? migration_address? networks? refused? processor? firewall?"
    ),
}
