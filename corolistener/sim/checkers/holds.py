"""Computes the end of each hold from the beats that the rings have carried (safety rule 49). It reads no keeper's report.

A beat that asks to hold counts once its ring has carried later beats of enough nodes. The hold then lasts one lease from that
beat. It is not prolonged after hold and lease have both lapsed, nor beyond `[fencing] hold_s`.
"""

from dataclasses import dataclass, field

from corolistener.ids import Instant, NodeId
from corolistener.sim.corosync.rings import Ring
from corolistener.sim.world import accounts
from corolistener.sim.world.world import World


@dataclass(slots=True)
class HoldAccount:
    """The hold of one machine in one boot. The times are those of its clock.

    - `leased_until`, `lease_ms`, `most_ms`: the end and the terms of the last lease of a daemon there.
    - `asked`: for each beat in `ring` that does not count yet, the nodes that have beaten from then on.
    - `renewed_at`: the time of the last beat that counts.
    - `withdrawn_at`: since when the daemon permits no hold.
    """

    boot: int
    leased_until: int = 0
    lease_ms: int = 0
    most_ms: int | None = None
    ring: Ring | None = None
    asked: dict[int, set[NodeId]] = field(default_factory=dict)
    renewed_at: int | None = None
    withdrawn_at: int | None = None

    @property
    def lapses_at(self) -> int:
        return 0 if self.renewed_at is None else self.renewed_at + self.lease_ms

    def is_renewable(self, now: int) -> bool:
        if self.most_ms is not None and now >= self.leased_until + self.most_ms:
            return False
        return now < max(self.lapses_at, self.leased_until)


class HoldEnds:
    """Listens to the beats of all rings."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.accounts: dict[NodeId, HoldAccount] = {}
        world.holds.listeners.append(self._on_beat_carried)

    def hold_ends_at(self, node: NodeId) -> Instant:
        """Return the end of a node's hold by its clock; 0 if it has had none in this boot."""
        account = self._refresh_account(node)
        if account.withdrawn_at is None:
            return Instant(account.lapses_at)
        return Instant(min(account.lapses_at, account.withdrawn_at))

    def is_holding(self, node: NodeId) -> bool:
        return self.world.clock(node) < self.hold_ends_at(node)

    def _refresh_account(self, node: NodeId) -> HoldAccount:
        """Return a node's account, with the present lease and permit."""
        machine = self.world.machines[node]
        account = self.accounts.get(node)
        if account is None or account.boot != machine.boot:
            account = self.accounts[node] = HoldAccount(machine.boot)
        if machine.permit is not None and machine.permit.granted:
            account.withdrawn_at = None
        elif account.withdrawn_at is None:
            account.withdrawn_at = self.world.clock(node)
        if (daemon := self.world.daemons.get(node)) is not None:
            s = daemon.pump.core.state
            account.most_ms = s.config.vms.hold_ms
            if s.lease.ends is not None:
                account.leased_until = s.lease.ends
                account.lease_ms = s.lease.duration_ms
        return account

    def _on_beat_carried(self, ring: Ring, sender: NodeId, asks: bool) -> None:
        own = self._refresh_account(sender)
        if own.ring is not ring:
            own.ring = ring
            own.asked.clear()
        if asks:
            own.asked[self.world.clock(sender)] = set()
        for node, account in self.accounts.items():
            if account.ring is ring and account.asked:
                self._count_confirming_beat(node, account, sender)

    def _count_confirming_beat(self, node: NodeId, account: HoldAccount, sender: NodeId) -> None:
        now = self.world.clock(node)
        for asked_at, heard in list(account.asked.items()):
            heard.add(sender)
            if now >= asked_at + account.lease_ms:
                del account.asked[asked_at]
            elif accounts.can_confirm_hold(self.world, heard, node):
                del account.asked[asked_at]
                if account.is_renewable(now):
                    account.renewed_at = asked_at
