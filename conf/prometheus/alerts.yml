# Alert rules for Prometheus (docs/guide/monitoring.md#metrics). The name of the scrape job must begin with "corolistener".
# Their tests are in tests/unit/monitor/alerts_test.yml.
#
# Every node with a quorum reports the whole cluster, so each rule aggregates the instances away: one fault gives one alert.
# A node without a quorum reports only its own state, so its outdated view neither raises an alert nor hides one.
groups:
  - name: corolistener
    rules:
      - alert: CorolistenerSilent
        expr: max by (job) (up{job=~"corolistener.*"} == 0 or corolistener_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No daemon of the job {{ $labels.job }} can be reached. Its VMs may be held: repair the daemon, do not reboot"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-are-no-metrics

      - alert: CorolistenerDaemonUnreachable
        expr: |
          corolistener_up == 0 and on (job) corolistener_up == 1
          unless on (cluster, node) corolistener_node_member == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "corolistener web on {{ $labels.instance }} gets no answer from its daemon"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-are-no-metrics

      # Whatever the rules below miss. The label `code` is explained in docs/reference/problems.md.
      - alert: CorolistenerProblem
        expr: max by (cluster, code, level) (corolistener_problems{level!="note"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has the problem {{ $labels.code }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/reference/problems.md#problems

      - alert: CorolistenerNodeHeld
        expr: max by (cluster, node) (corolistener_node_held) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The VMs on {{ $labels.node }} of {{ $labels.cluster }} run unattended: repair the daemon, do not reboot"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#the-daemon-is-dead-hangs-or-cannot-start

      - alert: CorolistenerNoQuorum
        expr: max by (cluster) (corolistener_lease_valid) == 0 unless on (cluster) corolistener_problems{code="on-hold"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No reachable node of {{ $labels.cluster }} has a quorum, so their VMs are suspended"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-quorum

      - alert: CorolistenerNodeLost
        expr: |
          max by (cluster, node) (corolistener_node_member) == 0
          unless on (cluster, node) corolistener_node_maintenance == 1
          unless on (cluster, node) corolistener_node_held == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has lost {{ $labels.node }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-node-does-not-come-back

      - alert: CorolistenerNodeWithoutLease
        expr: |
          max by (cluster, node) (corolistener_lease_valid) == 0
          and on (cluster, node) corolistener_node_member == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is a member of {{ $labels.cluster }}, but has no lease"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-quorum

      - alert: CorolistenerProofMissing
        expr: max by (cluster, node) (corolistener_node_proof_missing) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "VMs of {{ $labels.cluster }} wait for a proof that {{ $labels.node }} is off"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-lost-node-is-not-proven-off

      - alert: CorolistenerNoMaster
        expr: max by (cluster) (corolistener_node_master) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no master"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run

      - alert: CorolistenerDutyDown
        expr: |
          max by (cluster, duty) (corolistener_duty_working) == 0
          unless on (cluster) (corolistener_watching_paused == 1 and on (cluster) corolistener_duty_working{duty="address"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.duty }} of {{ $labels.cluster }} does not work on the master"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run

      - alert: CorolistenerWatchingPaused
        expr: max by (cluster) (corolistener_watching_paused) == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The repairs of service and database in {{ $labels.cluster }} are still paused"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run

      - alert: CorolistenerReplicationBroken
        expr: |
          max by (cluster, node) (corolistener_database_replica_healthy) == 0
          and on (cluster, node) corolistener_node_member == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database on {{ $labels.node }} of {{ $labels.cluster }} is neither the primary nor a current standby"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run

      - alert: CorolistenerVmsWaiting
        expr: max by (cluster) (sum without (reason) (corolistener_vms_waiting{reason!="boot-wait"})) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "VMs of {{ $labels.cluster }} that should run and do not: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-vm-does-not-start

      - alert: CorolistenerPanic
        expr: max by (cluster) (corolistener_panic) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} is in a panic, and makes no decisions about VMs"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-vm-does-not-start

      - alert: CorolistenerLeftDisarmed
        # The work may cost the quorum, and the metric with it.
        expr: max by (cluster) (last_over_time(corolistener_disarmed[1h])) == 1 unless on (cluster) corolistener_disarmed == 0
        for: 2h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} is still disarmed, and protects no VM"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-vm-does-not-start

      - alert: CorolistenerLedgerClosed
        expr: max by (cluster) (corolistener_ledger_open) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The ledger of {{ $labels.cluster }} is not open, so no VM can fail over"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#the-ledger-does-not-open

      - alert: CorolistenerStorageFailed
        expr: count by (cluster) (max by (cluster, node) (corolistener_node_storages_failed) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} on which a shared storage has failed: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-storage-has-failed

      - alert: CorolistenerMirrorFailed
        expr: max by (cluster, code) (corolistener_problems{code=~"mirror-.*", level="error"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A mirror of {{ $labels.cluster }} has the problem {{ $labels.code }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-mirror-has-a-problem

      - alert: CorolistenerMirrorsApart
        expr: max by (cluster) (corolistener_problems{code="mirror-apart"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The copies of a mirror of {{ $labels.cluster }} are not connected, so its VM cannot fail over"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-mirror-has-a-problem

      - alert: CorolistenerStateDiskFailed
        expr: count by (cluster) (max by (cluster, node) (corolistener_node_state_disk_failed) > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} whose state disk is full or read-only: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-state-disk-is-full-or-read-only

      - alert: CorolistenerUplinkDown
        expr: count by (cluster) (max by (cluster, node) (corolistener_node_uplinks_down) > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.cluster }} on which a bridge of VMs has lost its uplink: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down

      - alert: CorolistenerRingLinkDown
        expr: sum by (cluster) (max by (cluster, node) (corolistener_node_ring_links_down)) / 2 > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Ring links of {{ $labels.cluster }} that are down: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down

      - alert: CorolistenerDiskLost
        expr: |
          count by (cluster) (
            max by (cluster, node) (corolistener_node_disk_heartbeat) == 0
            and on (cluster, node) corolistener_node_member == 1
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Members of {{ $labels.cluster }} that do not write to the heartbeat disk: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down

      - alert: CorolistenerToleranceLow
        expr: max by (cluster) (corolistener_tolerated_failures) < max by (cluster) (corolistener_tolerated_failures_wanted)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} survives fewer losses than [vms] tolerate asks for: {{ $value }}"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#the-cluster-would-not-survive-a-loss

      - alert: CorolistenerLoopSlow
        expr: histogram_quantile(0.99, sum by (cluster, node, le) (rate(corolistener_loop_delay_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The daemon on {{ $labels.node }} of {{ $labels.cluster }} is often late, and may lose its lease"
          runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#the-daemon-is-slow
