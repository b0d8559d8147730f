"""The names of the fields in ring messages, in the ledger and on the heartbeat disk, in the notation of wire/codec.

A name that a release has written never changes and is never used for something else. tests/released checks that.
"""

from typing import get_args

from corolistener.core.model import config, disk, edits, findings, health, later, reports, rows, view, xapi
from corolistener.core.model.migration import belongings
from corolistener.core.model.mirrors import CopyState, MirrorHost
from corolistener.core.protocol import drill, messages, mirrors, requests
from corolistener.wire.codec import Shape
from corolistener.wire.later import OF_ROW
from corolistener.wire.vm_names import VM_NAMES

NAMES: dict[type, str | Shape] = {
    **VM_NAMES,
    **{kind: kind.wire.names for kind in get_args(requests.OperatorRequest)},
    belongings.CopyOffer: "uuid generation to copy",
    belongings.Copies: "offers? stored? lacking? unsaved? failed?",
    config.ConfigId: "version sha256",
    config.SharedUse: "id overrides restart",
    config.NodeEntry: "id name address priority replication votes",
    disk.Cell: (
        "node life sequence boot incarnation cluster ring quorate leased running watchdog_ms promised answered claim proven?"
    ),
    disk.Claim: "ballot mark marked",
    disk.Mail: "node token by incarnation cluster ledger",
    drill.DrillOrder: "node token step boot",
    drill.DrillEcho: "order why watchdog_ms starved_ms locked",
    edits.PushText: "text",
    edits.RevertTo: "version",
    edits.AddNode: "address id name priority replication",
    edits.EditNode: "id name priority replication",
    edits.RemoveNode: "id",
    edits.SetPriorities: "priorities",
    edits.BumpVersion: "",
    edits.AddNodes: "nodes",
    findings.NodeFinding: "code subject text blocks vm fenced",
    health.DutyHealth: "duty condition why failures",
    health.Health: (
        "gave_up uplinks links failed storages? fencing? state_disk? database? server? slow? examined? full? findings? tried?"
        " lacks_watchdog? wired? cardless?"
    ),
    health.StorageFailure: "storage why hangs vm? lies_on?",
    later.Extra: "kind key text",
    CopyState: (
        "id serial volume_size device_size disk link primary peer_disk peer_primary frozen permit published resyncing "
        "percent left_s route awaits_handler? verifying? differing? read_percent? read_left_s? unreadable? write_ms? failing?"
    ),
    MirrorHost: "group address free taken why sector fingerprint? device? mtu? day? fragile?",
    mirrors.CopyReport: "state stand number promoting used done failed why source? scrub? pause_s?",
    mirrors.SourceCheck: "serial retries done unreadable",
    mirrors.ScrubReport: "number percent left_s done broken differing",
    mirrors.MirrorReport: "host copies",
    reports.Inventory: (
        "instances|copies ended troubles complete at dormant undefined blocked saved migrated edited unmanaged_kib number? "
        "belongings? unprotected? unresumed? requested? tpm_kept? forced? unprotected_named?"
    ),
    reports.InventoryChange: "base inventory gone",
    reports.Report: (
        "vm state generation rogue stuck unmanaged let_go pause unkept immovable diverged? ending? job? consent? "
        "has_run? memory? brought? booting? unheeded?"
    ),
    reports.OutgoingJob: "id why transient paused",
    reports.Trouble: "name why given_up elsewhere lag? locked?",
    rows.Placed: "vm node generation to on frozen live tried asked later",
    rows.RowLater: OF_ROW.shape,
    rows.Known: "node boot lease_ms grace_ms watchdog_ms weak stop_ms later",
    rows.Proven: "node boot kind by later",
    rows.Maintenance: "node drained by incarnation later",
    rows.Panic: "reason evidence at",
    rows.Version: "seq term|chapter index opener",
    rows.Rows: "placed known proven forgotten voided panic calm maintenance|excused recalled dismissed cluster owned extras",
    view.RingId: "seq node",
    view.Epoch: "seq step",
    view.Arrival: "seq wall_s",
    xapi.Pool: (
        "generation hosts local state_file interface heartbeat_timeout_s file_interval_s file_timeout_s heartbeat_watchdog_s "
        "file_watchdog_s boot_join_s enable_join_s check_interval_s check_timeout_s restart_attempts restart_timeout_s"
    ),
    xapi.HostRow: "generation boot session armed proof master",
    xapi.Checkpoint: "boot pool stage session since bound claim excluding rows diskless?",
    xapi.HostSlot: "node sequence formed excluded master hears reads",
    messages.Hello: (
        "ring members boot incarnation epoch file agreed nodes lease_expired held_resources disallowed holding "
        "database master claims pending running protocol ledger lease_ms grace_ms watchdog_ms capacity inventory view met "
        "doubted heard weak relied_on stop_ms unattended first unable owner owned pid hypervisor later starting arrival "
        "ring_wall_s fences agents_by_name health leaving? without? abstains?"
    ),
    messages.Heartbeat: "ring count stored protocol duties",
    messages.Released: "line",
    messages.Absent: "ring node",
    messages.Farewell: "reboots?",
    messages.Verdict: "node incarnation",
    messages.Refused: "node request code why",
    messages.Offer: "config base cause nodes asked_by request harmless",
    messages.ConfigRequest: "config of",
    messages.ConfigContent: "config text",
    messages.Stored: "config running",
    messages.Unstored: "config why refused",
    messages.Committed: "config base nodes watched asked_by request",
    messages.Withdrawn: "config base why asked_by request",
    messages.SettingsOffer: "config base term",
    messages.SettingsVote: "config why",
    messages.SettingsReport: "uses why",
    messages.Term: "line base opener rows whole proven? abstaining?",
    messages.Append: "at rows",
    messages.Confirm: "node boot by",
    messages.PingRequest: "node left_ms",
    messages.PingResult: "node alive unknown why",
    messages.VolumeReport: "active coming failed awaits",
    messages.Alarm: "calm reason at by?",
    messages.Granted: "node request where warning?",
    messages.Definition: "name definition text",
    messages.Definitions: "texts",
    messages.DefinitionRequest: "of definitions",
    messages.OpenLedger: "ring by",
    messages.Recover: "ring members nodes by wall_s file",
    messages.DatabaseReport: "report",
    messages.HostReport: (
        "generation boot session stage ready founding settled claim dead access corrupted hears reads restarting error"
    ),
    messages.PoolInvalid: "generation",
    messages.DiskReport: "works slow file",
    messages.DutiesReleased: "pid",
    messages.Able: "why unfenced health",
    requests.Policy: "priority start_order together apart nodes managed prefer? failback? boot_wait_s?",
}
