"""A Linux watchdog: /dev/watchdog and its ioctls (Documentation/watchdog/watchdog-api.rst), and its attributes in sysfs.

The kernel's behaviour leads to these rules:

- WDIOC_SETTIMEOUT feeds the device, as opening and closing do. So we do not set the timeout of a device that we take over.
- WDIOC_SETOPTIONS with WDIOS_ENABLECARD arms a stopped device, but does not feed an armed device. We use this call when we take
  over a device, in case the previous process died between stopping and releasing the device.
- The kernel remembers a `V` that was written to a stopped device, even across closing and opening. The next close would then
  stop the watchdog. Any other write clears that state, and WDIOC_KEEPALIVE does not. So we feed by writing.
- A pretimeout panics the machine that many seconds before the timeout (hpwdt: 9 s). We switch it off.
- WDIOS_DISABLECARD stops the device at once, even if other processes have a descriptor, and returns an error if stopping is not
  allowed. We then also do the magic close (write `V`, then close), because that is the only way to stop a device whose driver
  does not support WDIOC_SETOPTIONS.
- We do not open an armed device unless the previous process has handed over a descriptor. Opening feeds the device, so a daemon
  in a crash loop would prevent the reset.

ipmi_watchdog does not use the kernel's watchdog core. It implements the magic close and WDIOC_SETTIMEOUT, but reports no option
flags and has no attributes in sysfs. Its timer starts with the first feed, and WDIOS_ENABLECARD feeds it. It reports success
even if the BMC has refused a change, and reads back its own variable. So we ask the BMC after each change, and every
BMC_FEEDS feeds.

A change by another program, such as `ipmitool mc watchdog off`, is thus undone, also on a held node. If the BMC keeps refusing,
the daemon announces the longer timeout, or gives the watchdog up until its restart. Without /dev/ipmi0, it must trust the first
timeout, and cannot shorten it.

The times of the reset are from the drivers of Linux 6.1; hpwdt is known only from its source. sp5100_tco and hpwdt reset after
the timeout. IPMI lengthens the timeout only in a kernel panic or a reboot, when no VM runs.
"""

import contextlib
import errno
import fcntl
import os
import stat
import subprocess
from functools import partial
from pathlib import Path

from corolistener.effects.fencing import watchdog_bmc as bmc
from corolistener.effects.fencing import watchdog_sysfs as sysfs
from corolistener.effects.fencing.watchdog import Altered, Taken
from corolistener.effects.fencing.watchdog_ioctls import (
    BMC_FEEDS,
    INFO,
    IPMI,
    NUMBER,
    WDIOC_GETPRETIMEOUT,
    WDIOC_GETSUPPORT,
    WDIOC_GETTIMEOUT,
    WDIOC_SETOPTIONS,
    WDIOC_SETPRETIMEOUT,
    WDIOC_SETTIMEOUT,
    WDIOF_ALARMONLY,
    WDIOF_MAGICCLOSE,
    WDIOS_DISABLECARD,
    WDIOS_ENABLECARD,
    ipmi_action_is_none,
    rearm_bmc,
)
from corolistener.errors import EffectError

TWO_ROUNDS = ("iTCO_wdt", "wdat_wdt")
"""The identities of the watchdogs that may reset the machine only when their timer has run out twice (fencing.md)."""
AMT = "iamt_wdt"
"""The identity of mei_wdt, which only raises an alarm. Older kernels do not show that option in sysfs."""
MODULES = {"Software Watchdog": "softdog"}
"""The modules, by identity, for which sysfs has neither a link, nor an identity that begins like their name."""
IPMI_MODULE = "ipmi_watchdog"
USUAL = "/dev/watchdog"
LOAD_S = 3.0
"""The timeout of modprobe. The other nodes wait only restart_ms for a daemon that starts."""
REFUSALS_MOST = 10
"""After this number of failed corrections, the node no longer announces the timeout that the BMC refuses."""
UNANSWERED_MOST = 3
"""After this number of questions without an answer, the BMC's timer is set once in any case."""
MAGIC = b"V"
FOOD = b"\0"
UNKNOWN = (errno.ENOTTY, errno.EOPNOTSUPP, errno.EINVAL)
"""Errors by which drivers report an unknown ioctl."""
REMEDIES = {
    errno.ENOENT: 'load the driver of this machine\'s watchdog, or set [fencing] watchdog = "off"',
    errno.EBUSY: "another program is using it: systemd (RuntimeWatchdogSec= in system.conf) or a watchdog daemon",
    errno.ENODEV: "its driver finds no hardware any more",
    errno.ENXIO: "its driver finds no hardware",
}


class DeviceFile:
    """The watchdog device at `path`. Implements effects.watchdog.Device.

    With `module`, the usual path means that module's device. A process keeps the device that it has armed or adopted, also
    after `disarm`, because the core has been told whether that device is weak or slow.
    Every timeout that it returns is the time after which the machine is certainly reset.
    """

    def __init__(self, path: str = USUAL, module: str | None = None) -> None:
        self._path = path
        self._module = module
        """None once the device is chosen."""
        self._descriptor: int | None = None
        self._adopted = False
        self._rounds = 1
        self._ipmi = False
        self._bmc_ms = 0
        """With IPMI, the longest timeout that the BMC may have."""
        self._bmc_differs = False
        """True until the BMC has confirmed what the driver was told."""
        self._announced_ms = 0
        self._feeds = 0
        self._unanswered = 0
        self._refusals = 0

    def arm_or_adopt(self, kept: int | None, timeout_ms: int) -> Taken:
        """Open the device, or take over `kept`. Raises EffectError if the device is missing, busy or unsuitable."""
        try:
            if kept is not None:
                return self._adopt_descriptor(kept, timeout_ms)
            if self._module is not None:
                _load_named_driver(self._path, self._module)
                self._path = preferred_device_path(self._path, self._module)
                self._module = None
            self._require_unarmed_device()
            self._descriptor = os.open(self._path, os.O_WRONLY | os.O_CLOEXEC)
            try:
                return self._arm_opened_device(timeout_ms)
            except (OSError, EffectError):
                with contextlib.suppress(OSError, EffectError):
                    self.stop()
                self.release()
                raise
        except OSError as error:
            raise self._to_effect_error("take", error) from error

    def feed(self) -> None:
        """Feed the device with one write. Raises Altered, or another EffectError."""
        try:
            os.write(self._require_descriptor(), FOOD)
            # an older version may have left the pretimeout on; changing it feeds, so `_adopt_descriptor` must not
            if self._adopted:
                self._adopted = False
                self._drop_pretimeout()
            self._feeds += 1
            if self._bmc_differs:
                self._correct_bmc()
            elif self._ipmi and self._feeds % BMC_FEEDS == 0:
                # Only the next feed corrects it. A correction feeds, and the answer may take longer than `margin_ms`.
                self._bmc_differs = self._check_bmc_for_change()
        except OSError as error:
            raise self._to_effect_error("feed", error) from error

    def shorten_timeout(self, timeout_ms: int) -> int:
        """Set a shorter timeout, and return the timeout that was read back. Raises EffectError."""
        seconds = -(-timeout_ms // 1000)
        try:
            if self._ipmi:
                return self._retime_bmc(seconds)
            self._set_timeout(seconds)
            return self._longest_time_to_reset_ms()
        except OSError as error:
            raise self._to_effect_error("shorten", error) from error

    def set_timeout_at_most(self, timeout_ms: int) -> int:
        """Set the longest timeout up to this one that the device has, or else its shortest. Return it. Raises EffectError.

        A driver refuses what is out of its range, or rounds it. A device with a fixed timeout keeps that. Only a timeout
        that is accepted feeds the device, so attempts that fail cannot put a reset off.
        """
        try:
            if self._ipmi:
                return self._retime_bmc(timeout_ms // 1000)
            wanted_s = timeout_ms // 1000 // self._rounds
            for seconds in range(wanted_s, 0, -1):
                with contextlib.suppress(OSError):
                    self._set_timeout(seconds)
                    if self._longest_time_to_reset_ms() <= timeout_ms:
                        return self._longest_time_to_reset_ms()
            for seconds in range(wanted_s + 1, self._longest_time_to_reset_ms() // 1000 // self._rounds):
                with contextlib.suppress(OSError):
                    self._set_timeout(seconds)
                    break
            return self._longest_time_to_reset_ms()
        except OSError as error:
            raise self._to_effect_error("retime", error) from error

    def stop(self) -> None:
        """Stop the device, even if other processes have it open. Raises EffectError if it cannot be stopped (nowayout)."""
        try:
            self._set_option(WDIOS_DISABLECARD)
        except OSError as error:
            if error.errno == errno.EBUSY:
                why = f"{self._path} cannot be stopped (nowayout): the machine will be reset"
                raise EffectError("stop", why) from error
            if error.errno not in UNKNOWN:
                # Ignore only the error for an unsupported ioctl. `release` stops such a device with the magic close.
                raise self._to_effect_error("stop", error) from error
        if self._ipmi and bmc.can_be_asked():
            self._stop_bmc()

    def release(self) -> None:
        """Write the magic character, which allows the driver to stop the watchdog, and then close the device."""
        descriptor = self._require_descriptor()
        self._descriptor = None
        with contextlib.suppress(OSError):  # the device no longer exists, so there is nothing to stop
            os.write(descriptor, MAGIC)
        os.close(descriptor)

    def _require_unarmed_device(self) -> None:
        """Check that the path is a device and not yet armed. Does not open the device, because opening arms and feeds it."""
        found = os.stat(self._path)
        if not stat.S_ISCHR(found.st_mode):
            raise EffectError("take", f"{self._path} is not a device")
        if sysfs.read_attribute(found.st_rdev, "state") == "active":
            whose = f"{REMEDIES[errno.EBUSY]}; or that program has died, and the machine will be reset"
            raise EffectError("take", f"{self._path} is already armed: {whose}")

    def _adopt_descriptor(self, kept: int, usual_ms: int) -> Taken:
        self._descriptor = kept
        self._adopted = True
        os.set_inheritable(kept, False)
        if self._module is not None and self._path == USUAL:
            self._path = os.readlink(f"/proc/self/fd/{kept}")
            self._module = None
        _, identity = self._detect_driver()
        if identity != IPMI:
            with contextlib.suppress(OSError):  # a driver without WDIOC_SETOPTIONS fails here, but its device is still armed
                self._set_option(WDIOS_ENABLECARD)
        else:
            self._adopt_bmc(usual_ms)
        return Taken(identity, self._update_announced_timeout(), True, not _has_nowayout(kept), kept, rounds=self._rounds)

    def _arm_opened_device(self, timeout_ms: int) -> Taken:
        descriptor = self._require_descriptor()
        options, identity = self._detect_driver()
        nowayout = _has_nowayout(descriptor)
        if not (options & WDIOF_MAGICCLOSE or nowayout or identity == IPMI):
            raise EffectError("take", f"{identity} stops when this process ends (neither WDIOF_MAGICCLOSE nor nowayout)")
        if why := _why_expiry_does_not_reset(identity, options):
            raise EffectError("take", why)
        self._drop_pretimeout()
        with contextlib.suppress(OSError):  # the timeout may be fixed or out of range; the actual timeout is read back
            # Round up to whole seconds. Rounding down could make the timeout shorter than a restart of the daemon.
            self._set_timeout(-(-timeout_ms // 1000))
        os.write(descriptor, FOOD)
        if self._ipmi:
            self._arm_bmc()
        return Taken(
            identity, self._update_announced_timeout(), False, not nowayout, descriptor, self._pretimeout_ms(), self._rounds
        )

    def _arm_bmc(self) -> None:
        """See that the BMC is armed with the driver's timeout. Raises EffectError."""
        wanted = bmc.Timer(True, self._query_duration_ms(WDIOC_GETTIMEOUT))
        if not bmc.can_be_asked():
            self._record_bmc_timer(wanted)
            return
        timer = bmc.retry_until_confirmed(
            partial(self._set_option, WDIOS_ENABLECARD), lambda timer: timer == wanted, bmc.PATIENT_S
        )
        if timer is None or not timer.resets:
            raise EffectError("take", "the BMC does not confirm that its watchdog is armed: see `ipmitool mc watchdog get`")
        self._record_bmc_timer(timer)

    def _adopt_bmc(self, assumed_ms: int) -> None:
        """Learn the BMC's timeout without a feed, or arm a BMC that is stopped. `assumed_ms` counts without an answer."""
        self._bmc_ms = assumed_ms
        timer = bmc.query_timer()
        self._record_bmc_timer(timer)
        if timer is None:
            self._unanswered = UNANSWERED_MOST
        elif not timer.resets:
            self._arm_bmc()

    def _stop_bmc(self) -> None:
        """Raise EffectError unless the BMC is stopped. The next feed then arms the driver again."""
        timer = bmc.retry_until_confirmed(
            partial(self._set_option, WDIOS_DISABLECARD), lambda timer: not timer.resets, bmc.PATIENT_S
        )
        if timer is None or timer.resets:
            self._bmc_differs = True
            self._unanswered = 0
            raise EffectError("stop", "the BMC does not confirm that its watchdog is stopped")

    def _retime_bmc(self, seconds: int) -> int:
        self._unanswered = 0
        change = partial(self._set_timeout, seconds)
        with contextlib.suppress(OSError):  # the BMC's answer shows the result
            change()
        self._record_bmc_timer(bmc.retry_until_confirmed(change, lambda timer: timer.timeout_ms == seconds * 1000, bmc.HASTY_S))
        if not self._bmc_differs:
            with contextlib.suppress(OSError):  # in case this BMC restarts its countdown only at a feed
                os.write(self._require_descriptor(), FOOD)
        return self._update_announced_timeout()

    def _update_announced_timeout(self) -> int:
        """Return the timeout for the other nodes, in the whole seconds that a correction can set."""
        self._announced_ms = -(-self._longest_time_to_reset_ms() // 1000) * 1000
        return self._announced_ms

    def _check_bmc_for_change(self) -> bool:
        """Ask the BMC, and return whether its timer needs a correction. A BMC that is too slow to answer is corrected only now
        and then, because those calls can feed it late."""
        timer = bmc.query_timer()
        if timer is None:
            self._unanswered += 1
            return self._unanswered >= UNANSWERED_MOST or not bmc.can_be_asked()
        self._unanswered = 0
        return timer != bmc.Timer(True, self._announced_ms)

    def _correct_bmc(self) -> None:
        """Arm the BMC with the announced timeout. With a shorter one, the reset would come before an isolation begins."""
        self._set_timeout(self._announced_ms // 1000)
        if not ipmi_action_is_none():
            rearm_bmc(self._require_descriptor())
        timer = bmc.query_timer()
        self._record_bmc_timer(timer)
        self._bmc_differs = self._bmc_differs and bmc.can_be_asked()
        if timer is not None:
            self._count_refusal(timer)
        elif self._unanswered >= UNANSWERED_MOST:
            self._unanswered = 0
            self._bmc_differs = False

    def _count_refusal(self, timer: bmc.Timer) -> None:
        """Raise Altered if the BMC keeps a timer that makes the announced timeout false."""
        if timer.resets and timer.timeout_ms <= self._announced_ms:
            self._refusals = 0
            return
        self._refusals += 1
        if self._refusals < REFUSALS_MOST:
            return
        if timer.resets:
            raise Altered(self._update_announced_timeout(), "the BMC keeps a longer timeout")
        raise Altered(0, "the BMC's watchdog was switched off, and cannot be armed again: see `ipmitool mc watchdog get`")

    def _record_bmc_timer(self, timer: bmc.Timer | None) -> None:
        """Take the BMC's answer. Without an answer, the longer of the old and the new timeout counts."""
        asked_ms = self._query_duration_ms(WDIOC_GETTIMEOUT)
        self._bmc_ms = max(self._bmc_ms, asked_ms) if timer is None else timer.timeout_ms
        self._bmc_differs = timer != bmc.Timer(True, asked_ms)
        if timer is not None:
            self._unanswered = 0

    def _set_timeout(self, seconds: int) -> None:
        fcntl.ioctl(self._require_descriptor(), WDIOC_SETTIMEOUT, NUMBER.pack(seconds))

    def _drop_pretimeout(self) -> None:
        if self._pretimeout_ms():
            with contextlib.suppress(OSError):  # the pretimeout may be fixed; it is read back
                fcntl.ioctl(self._require_descriptor(), WDIOC_SETPRETIMEOUT, NUMBER.pack(0))

    def _pretimeout_ms(self) -> int:
        try:
            return self._query_duration_ms(WDIOC_GETPRETIMEOUT)
        except OSError:  # the driver has no pretimeout
            return 0

    def _detect_driver(self) -> tuple[int, str]:
        """Return the driver's option flags and identity, and record whether it is IPMI or has two rounds."""
        answer = fcntl.ioctl(self._require_descriptor(), WDIOC_GETSUPPORT, bytes(INFO.size))
        options, _, identity = INFO.unpack(answer)
        name = identity.split(b"\0", 1)[0].decode("utf-8", "replace")
        self._rounds = 2 if name in TWO_ROUNDS else 1
        self._ipmi = name == IPMI
        return options, name or self._path

    def _longest_time_to_reset_ms(self) -> int:
        return max(self._rounds * self._query_duration_ms(WDIOC_GETTIMEOUT), self._bmc_ms)

    def _query_duration_ms(self, request: int) -> int:
        answer = fcntl.ioctl(self._require_descriptor(), request, NUMBER.pack(0))
        seconds: int = NUMBER.unpack(answer)[0]
        return seconds * 1000

    def _set_option(self, option: int) -> None:
        fcntl.ioctl(self._require_descriptor(), WDIOC_SETOPTIONS, NUMBER.pack(option))

    def _require_descriptor(self) -> int:
        if self._descriptor is None:
            raise EffectError("watchdog", f"{self._path} is not open")
        return self._descriptor

    def _to_effect_error(self, action: str, error: OSError) -> EffectError:
        words = f"{self._path}: {error.strerror}"
        if error.errno in UNKNOWN:
            return EffectError(action, f"{words}: it does not behave as a watchdog")
        remedy = REMEDIES.get(error.errno or 0)
        return EffectError(action, f"{words}: {remedy}" if remedy else words)


def _load_named_driver(path: str, module: str) -> None:
    """Load the module if its device is needed. Raises EffectError if that fails, and the host has no other watchdog.

    The hosts of a cluster share the setting, but perhaps not the hardware. `check` warns if another watchdog stands in.
    """
    if not os.path.exists(path):
        _run_on_module("modprobe", module)
    elif path == USUAL and find_device_of_module(module) is None:
        with contextlib.suppress(EffectError):
            if _is_ipmi_module(module):
                _replace_first_driver_by_ipmi()
            else:
                _run_on_module("modprobe", module)


def _replace_first_driver_by_ipmi() -> None:
    """ipmi_watchdog can have only /dev/watchdog, and only if that is free when it loads. Raises EffectError.

    The kernel refuses to unload a driver whose watchdog is open or running.
    """
    if not bmc.can_be_asked():
        return
    other = _module_of(sysfs.device_directory(sysfs.FIRST))
    _run_on_module("rmmod", other)
    with contextlib.suppress(EffectError):  # it may not be loaded
        _run_on_module("rmmod", IPMI_MODULE)
    try:
        _run_on_module("modprobe", IPMI_MODULE)
    finally:
        _run_on_module("modprobe", other)  # it gets /dev/watchdog back if the BMC has no watchdog


def _run_on_module(program: str, module: str) -> None:
    """Load or unload a module. Its device exists when modprobe returns, because the kernel creates it. Raises EffectError."""
    try:
        done = subprocess.run([program, "--", module], capture_output=True, text=True, timeout=LOAD_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError("take", f"{program} {module}: {error}") from None
    if done.returncode:
        raise EffectError("take", " ".join(done.stderr.split()) or f"{program} {module} has failed")


def _is_ipmi_module(module: str) -> bool:
    return module.replace("-", "_") == IPMI_MODULE


def _module_of(directory: Path) -> str:
    """Return the module that drives the watchdog with this directory in sysfs."""
    identity = sysfs.read_stripped_text(directory / "identity") or ""
    link = directory / "device/driver/module"
    if link.exists():
        return link.resolve().name
    return MODULES.get(identity, identity.partition(" ")[0].lower())


def find_device_of_module(module: str) -> str | None:
    """Return the device of a loaded module, or None. Opens and loads nothing.

    Drivers such as it87_wdt have no parent device in sysfs. Only their identity, "IT87 WDT", names them.
    """
    if _is_ipmi_module(module):
        return USUAL if os.path.exists(USUAL) and _identity_by_sysfs(sysfs.FIRST) == IPMI else None
    name = module.replace("-", "_").lower()
    for each in sorted(sysfs.WATCHDOGS.glob("watchdog*")):
        identity = sysfs.read_stripped_text(each / "identity") or ""
        if _module_of(each).lower() == name or identity.lower().startswith(name.removesuffix("_wdt")):
            return USUAL if each == sysfs.device_directory(sysfs.FIRST) else f"/dev/{each.name}"
    return None


def preferred_device_path(path: str, module: str | None) -> str:
    """Return the device that the daemon uses with these settings, once the module is loaded. Opens and loads nothing."""
    if module is None or path != USUAL:
        return path
    return find_device_of_module(module) or path


def why_device_is_unusable(path: str) -> str:
    """Return why the daemon would refuse this device, as far as sysfs shows it; else ''. Does not open the device."""
    found = os.stat(path)
    if not stat.S_ISCHR(found.st_mode):
        return "it is not a device"
    identity = _identity_by_sysfs(found.st_rdev) or path
    return _why_expiry_does_not_reset(identity, int(sysfs.read_attribute(found.st_rdev, "options") or "0", 16))


def would_use_ipmi(path: str, module: str | None) -> bool:
    """Return whether the daemon would use ipmi_watchdog with these settings. Opens and loads nothing."""
    try:
        return _identity_by_sysfs(os.stat(preferred_device_path(path, module)).st_rdev) == IPMI
    except OSError:
        return module is not None and _is_ipmi_module(module)


def _identity_by_sysfs(device: int) -> str:
    """Return the identity of a device, or ''. ipmi_watchdog has /dev/watchdog without any attributes."""
    return sysfs.read_attribute(device, "identity") or (IPMI if device == sysfs.FIRST else "")


def _why_expiry_does_not_reset(identity: str, options: int) -> str:
    """Return why the expiry of this watchdog does not stop the machine, or ''."""
    if options & WDIOF_ALARMONLY or identity == AMT:
        return f"{identity} only raises an alarm and does not reset the machine (WDIOF_ALARMONLY)"
    if identity == IPMI and ipmi_action_is_none():
        return "ipmi_watchdog does not reset the machine (action=none): load the module with action=reset"
    return ""


def _has_nowayout(descriptor: int) -> bool:
    return sysfs.read_attribute(os.fstat(descriptor).st_rdev, "nowayout") == "1"
