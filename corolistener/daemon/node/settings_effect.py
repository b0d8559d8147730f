"""The effect of lane `settings`: fetches a version of the shared settings, checks it, and stores or installs it.

The text comes over the port of `config pull`. So it is encrypted even if the ring is not, and the core never sees it.
"""

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from corolistener.core.protocol.actions import InstallSettings, StageSettings
from corolistener.core.protocol.events import Outcome, Result
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon.ring.membership import Timers
from corolistener.effects.peer.pull import Pull, query_other_nodes
from corolistener.effects.vm.settings import describe_missing_libvirt, has_libvirt
from corolistener.errors import ConfigError, EffectError
from corolistener.host import files, trust
from corolistener.host.corosync_conf import Versions
from corolistener.host.threads import run_in_thread
from corolistener.settings import saved, schema, shared
from corolistener.settings.schema import Settings
from corolistener.settings.shared_store import SharedStore

ASK_S = 4.0
FETCH_S = 6.0
"""The timeout of one request, and how long failed requests are repeated: a node serves only a few members at a time."""


class SettingsEffect:
    """The callbacks return this node's present settings, its parameters for asking other nodes, and corosync's timers."""

    def __init__(self, settings: Callable[[], Settings], asking: Callable[[], Pull], timers: Callable[[], Timers]) -> None:
        self._settings = settings
        self._asking = asking
        self._timers = timers
        self.store = SharedStore(settings())
        self.apply: Callable[[Settings], Awaitable[None]] | None = None
        """Makes the daemon use new settings. It is set before the daemon connects to corosync."""

    async def perform(self, action: StageSettings | InstallSettings) -> Outcome:
        """Carry out one action. Raises EffectError."""
        try:
            text = await run_in_thread(
                partial(self.store.find_by_checksum, action.config.sha256)
            ) or await self._fetch_from_peers(action)
            if isinstance(action, StageSettings):
                await run_in_thread(partial(self.validate_and_stage, text))
                return Outcome(Result.DONE)
            fresh = await run_in_thread(partial(self._validate_settings, text))
            aside = await run_in_thread(partial(self.store.install, text))
            installed = await run_in_thread(partial(saved.stamp_files, fresh.shared.path))
        except ConfigError as error:
            raise EffectError("settings", str(error)) from None
        except OSError as error:
            raise EffectError("settings", files.describe_error(error, self.store.path)) from None
        assert self.apply is not None
        await self.apply(replace(fresh, stamps={**fresh.stamps, **installed}))
        return Outcome(Result.DONE, facts=(("kept", str(aside)),) if aside else ())

    def validate_and_stage(self, text: bytes) -> None:
        """Store an offered version if this node can work with it. Blocks. Raises ConfigError, OSError.

        This is stricter than an installation: a node that was away must follow the cluster even if it lacks a program.
        """
        fresh = self._validate_settings(text)
        present = self._settings()
        for program in sorted(set(fresh.programs_run_as_root()) - set(present.programs_run_as_root())):
            if why := trust.why_not_executable(program):
                raise ConfigError(program, 0, why)
        if fresh.vms.uri and not has_libvirt():
            raise ConfigError(*fresh.file_and_line_of("vms.uri"), f"vms.uri is set, and {describe_missing_libvirt()}")
        if fresh.fencing != present.fencing:
            fresh.derive_timing(*self._timers())
        if not os.access(self.store.path.parent, os.W_OK) and self.store.path.parent.exists():
            raise ConfigError(str(self.store.path.parent), 0, "the directory cannot be written")
        self.store.stage_offer(text)

    def _validate_settings(self, text: bytes) -> Settings:
        """Return the settings that this node would have with this text. Raises ConfigError."""
        examined = schema.load_with_diagnostics(self._settings().path or None, text)
        if examined.settings is None:
            raise examined.problems[0]
        for problem in trust.untrusted_program_errors(examined.settings.programs_run_as_root()):
            raise problem
        return examined.settings

    async def _fetch_from_peers(self, action: StageSettings | InstallSettings) -> bytes:
        asking = self._asking()
        until = time.monotonic() + FETCH_S
        facts = await run_in_thread(lambda: read_facts(parse(Versions(asking.conf).read_bytes(), str(asking.conf))))
        nodes = tuple(node.addresses for node in facts.nodes if node.nodeid in action.sources and node.nodeid != asking.me)
        failures: tuple[tuple[str, str], ...] = ()
        while nodes and time.monotonic() < until:
            found = await run_in_thread(
                partial(query_other_nodes, replace(asking, nodes=nodes, shared=action.config.sha256, timeout_s=ASK_S))
            )
            if text := next(
                (each.shared for each in found.answers if shared.version_and_checksum(each.shared) == action.config), b""
            ):
                return text
            if not (failures := found.failures):
                break
            await asyncio.sleep(random.uniform(0.1, 0.5))
        why = f"TCP port {asking.port} of {': '.join(failures[0])}" if failures else "no member has it"
        raise EffectError("settings", f"version {action.config.version} cannot be fetched: {why}")
