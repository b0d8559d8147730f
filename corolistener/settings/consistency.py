"""Checks the settings that must fit together."""

from corolistener.core.model.config import NO_SERVICE
from corolistener.core.model.mirrors import DIRECTORY
from corolistener.settings.file_reading import FileReading


class ConsistentReading(FileReading):
    """Adds the checks of values that are valid individually."""

    def check_consistency(self) -> None:
        """Reject values that are valid individually but contradict each other."""
        service = self.given["service"]
        fencing = self.given["fencing"]
        if "hook" in service and "unit" in service and service["unit"].value != NO_SERVICE:
            self.add_error(service["unit"].line, "service.unit: expected either hook or unit, found both")
        restart = self.build_table("fencing").restart_ms
        timeout = self.build_table("fencing").watchdog_timeout_ms
        if restart >= timeout:
            line = max(fencing[key].line for key in ("restart_ms", "watchdog_timeout_ms") if key in fencing)
            why = f"restart_ms {restart} must be less than watchdog_timeout_ms {timeout}"
            self.add_error(line, f"{why}: else the watchdog resets a node whose daemon is only being restarted")
        short = self.build_table("fencing").isolation_watchdog_ms
        if short is not None and restart >= short:
            why = f"restart_ms {restart} must be less than isolation_watchdog_ms {short}"
            self.add_error(fencing["isolation_watchdog_ms"].line, f"{why}: else a crash of the daemon resets its node")
        cloud = self.given["cloud"]
        if "probe" in cloud and "ip" not in cloud:
            self.add_warning(cloud["probe"].line, "cloud.probe has no effect without a cloud IP")
        elif "probe" in cloud and cloud["probe"].value == cloud["ip"].value:
            self.add_error(
                cloud["probe"].line, "cloud.probe: expected another machine, such as the gateway, found the cloud IP"
            )
        self.check_vms()
        self.check_mirrors()
        self.check_disk()
        self.check_notify()
        if "config" in self.given["xapi"] and "uri" in self.given["vms"]:
            self.add_error(self.given["xapi"]["config"].line, "xapi.config: xapi restarts the VMs, so vms.uri must not be set")

    def check_notify(self) -> None:
        """Reject an incomplete or unencrypted login."""
        if not self.problems and (wrong := self.build_table("notify").find_contradiction()):
            self.add_error(self.given["notify"][wrong[0]].line, f"notify.{wrong[0]}: {wrong[1]}")

    def check_disk(self) -> None:
        """Reject a `stale_ms` that a healthy node could exceed between two of its beats."""
        given = self.given["disk"]
        disk = self.build_table("disk")
        if given and disk.stale_ms < 3 * disk.beat_ms:
            why = f"disk.stale_ms {disk.stale_ms} must be at least 3 * beat_ms {disk.beat_ms}"
            self.add_error(max(each.line for each in given.values()), f"{why}: else one late beat looks like a lost disk")
        elif given and disk.device is None and "config" not in self.given["xapi"] and not self.problems:
            self.add_warning(min(each.line for each in given.values()), "[disk] has no effect without disk.device")

    def check_vms(self) -> None:
        """Warn about valid [vms] settings that are probably a mistake."""
        given = self.given["vms"]
        if self.problems or not given or not self.build_table("vms").enabled:
            return
        first = min(each.line for each in given.values())
        if "uri" not in given:
            self.add_warning(first, "[vms] has no effect without vms.uri: there is no hypervisor")
        elif self.build_table("vms").activation == "lvm" and not self.build_table("vms").volume_groups():
            self.add_error(
                given["activation"].line, 'vms.activation: expected a volume group such as "/dev/vg0" in shared_storage'
            )
        elif self.build_table("vms").manage == "shared" and not self.build_table("vms").shared_storage:
            self.add_warning(first, 'vms.shared_storage names no storage: with manage = "shared" the cluster manages no VMs')

    def check_mirrors(self) -> None:
        """Reject a heartbeat disk on a mirror, and warn about settings for mirrors that no managed VM could use."""
        device = self.build_table("disk").device or ""
        if self.build_table("vms").mirror_group is not None and device.startswith(f"{DIRECTORY}/"):
            self.add_error(
                self.given["disk"]["device"].line, "disk.device: only one host can open a mirror; use a shared storage"
            )
        given = self.given["vms"]
        if self.problems or "uri" not in given or DIRECTORY in self.build_table("vms").shared_storage:
            return
        for key in ("mirror_group", "mirror_network"):
            if key in given:
                self.add_warning(
                    given[key].line, f'vms.{key}: VMs on mirrors fail over only with "{DIRECTORY}" in shared_storage'
                )
