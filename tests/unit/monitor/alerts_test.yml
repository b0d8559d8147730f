# `promtool test rules` runs these cases. Each check lists all alerts that fire. The instances a, b and c are n1, n2 and n3.
rule_files: [../../../conf/prometheus/alerts.yml]
evaluation_interval: 30s
tests:
  - name: a node dies, and the two others report it
    interval: 1m
    input_series:
      - {values: 1x20, series: 'up{job="corolistener", instance="a"}'}
      - {values: 1x20, series: 'up{job="corolistener", instance="b"}'}
      - {values: 1 0x19, series: 'up{job="corolistener", instance="c"}'}
      - {values: 1x20, series: 'corolistener_up{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1x20, series: 'corolistener_up{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1 stale, series: 'corolistener_up{job="corolistener", instance="c", cluster="c", node="n3"}'}
      - {values: 1 0x9 1x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 1 0x9 1x9, series: 'corolistener_node_member{job="corolistener", instance="b", cluster="c", node="n3"}'}
      - {values: 1 stale, series: 'corolistener_node_member{job="corolistener", instance="c", cluster="c", node="n3"}'}
      - {values: 0 1x9 0x9, series: 'corolistener_node_proof_missing{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 0 1x9 0x9, series: 'corolistener_node_proof_missing{job="corolistener", instance="b", cluster="c", node="n3"}'}
    promql_expr_test:
      - eval_time: 1m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 2m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeLost", alertstate="firing", severity="critical", cluster="c", node="n3"}'}
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeLost", alertstate="firing", severity="critical", cluster="c", node="n3"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerProofMissing", alertstate="firing", severity="critical", cluster="c", node="n3"}'}
      - eval_time: 12m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []

  - name: a node is held, and then too few daemons are left for a lease
    interval: 1m
    input_series:
      - {values: 0 1x9, series: 'corolistener_node_held{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 1 0x3 stale, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 1x4 0x5, series: 'corolistener_lease_valid{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x4 1x5, series: 'corolistener_problems{job="corolistener", instance="a", cluster="c", code="on-hold", level="error"}'}
    promql_expr_test:
      - eval_time: 3m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeHeld", alertstate="firing", severity="critical", cluster="c", node="n3"}'}
      - eval_time: 9m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeHeld", alertstate="firing", severity="critical", cluster="c", node="n3"}'}

  - name: a node is cut off, and Prometheus still reaches it
    interval: 1m
    input_series:
      - {values: 1x9, series: 'corolistener_lease_valid{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1 0x8, series: 'corolistener_lease_valid{job="corolistener", instance="c", cluster="c", node="n3"}'}
      - {values: 1 0x8, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 1 0x8, series: 'corolistener_node_member{job="corolistener", instance="b", cluster="c", node="n3"}'}
      - {values: 1 stale, series: 'corolistener_node_member{job="corolistener", instance="c", cluster="c", node="n3"}'}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeLost", alertstate="firing", severity="critical", cluster="c", node="n3"}'}

  - name: a lost daemon is a lost node, and a node in maintenance may be away
    interval: 1m
    input_series:
      - {values: 1x9, series: 'corolistener_up{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x9, series: 'corolistener_up{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 0x9, series: 'corolistener_up{job="corolistener", instance="c", cluster="c", node="n3"}'}
      - {values: 0x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 0x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 0x9, series: 'corolistener_node_maintenance{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_maintenance{job="corolistener", instance="a", cluster="c", node="n3"}'}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeLost", alertstate="firing", severity="critical", cluster="c", node="n2"}'}

  - name: a member's daemon does not answer, and another member has no lease
    interval: 1m
    input_series:
      - {values: 1x9, series: 'corolistener_up{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x9, series: 'corolistener_up{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_lease_valid{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x9, series: 'corolistener_lease_valid{job="corolistener", instance="c", cluster="c", node="n3"}'}
      - {values: 1x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerDaemonUnreachable", alertstate="firing", severity="warning", cluster="c", node="n2", job="corolistener", instance="b"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeWithoutLease", alertstate="firing", severity="warning", cluster="c", node="n3"}'}

  - name: no daemon can be reached
    interval: 1m
    input_series:
      - {values: 1x9, series: 'up{job="corolistener", instance="a"}'}
      - {values: 1x9, series: 'up{job="corolistener", instance="b"}'}
      - {values: 0x9, series: 'up{job="corolistener", instance="c"}'}
      - {values: 0x9, series: 'corolistener_up{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x9, series: 'corolistener_up{job="corolistener", instance="b", cluster="c", node="n2"}'}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerSilent", alertstate="firing", severity="critical", job="corolistener"}'}

  - name: one of two clusters has no quorum
    interval: 1m
    input_series:
      - {values: 0x9, series: 'corolistener_lease_valid{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 0x9, series: 'corolistener_lease_valid{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_lease_valid{job="corolistener", instance="c", cluster="other", node="n3"}'}
    promql_expr_test:
      - eval_time: 1m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNoQuorum", alertstate="firing", severity="critical", cluster="c"}'}

  - name: the master changes, and later there is none
    interval: 1m
    input_series:
      - {values: 1 0x9, series: 'corolistener_node_master{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1 0x9, series: 'corolistener_node_master{job="corolistener", instance="b", cluster="c", node="n1"}'}
      - {values: 0 0 1 1 1 0x5, series: 'corolistener_node_master{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 0 0 1 1 1 0x5, series: 'corolistener_node_master{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1 0 1 1 1 0x5, series: 'corolistener_ledger_open{job="corolistener", instance="a", cluster="c"}'}
      - {values: 1 0 1 1 1 0x5, series: 'corolistener_ledger_open{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 1m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNoMaster", alertstate="firing", severity="critical", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerLedgerClosed", alertstate="firing", severity="critical", cluster="c"}'}

  - name: the service fails, and an operator pauses the repairs
    interval: 1m
    input_series:
      - {values: 1x140, series: 'corolistener_duty_working{job="corolistener", instance="a", cluster="c", duty="address"}'}
      - {values: 1x140, series: 'corolistener_duty_working{job="corolistener", instance="b", cluster="c", duty="address"}'}
      - {values: 0x140, series: 'corolistener_duty_working{job="corolistener", instance="a", cluster="c", duty="service"}'}
      - {values: 0x140, series: 'corolistener_duty_working{job="corolistener", instance="b", cluster="c", duty="service"}'}
      - {values: 0x4 1x135, series: 'corolistener_watching_paused{job="corolistener", instance="a", cluster="c"}'}
      - {values: 0x4 1x135, series: 'corolistener_watching_paused{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerDutyDown", alertstate="firing", severity="critical", cluster="c", duty="service"}'}
      - eval_time: 60m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 130m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerWatchingPaused", alertstate="firing", severity="warning", cluster="c"}'}

  - name: a pause does not hide the cloud IP
    interval: 1m
    input_series:
      - {values: 0x9, series: 'corolistener_duty_working{job="corolistener", instance="a", cluster="c", duty="address"}'}
      - {values: 0x9, series: 'corolistener_duty_working{job="corolistener", instance="b", cluster="c", duty="address"}'}
      - {values: 1x9, series: 'corolistener_watching_paused{job="corolistener", instance="a", cluster="c"}'}
      - {values: 1x9, series: 'corolistener_watching_paused{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerDutyDown", alertstate="firing", severity="critical", cluster="c", duty="address"}'}

  - name: a standby breaks, and another one is lost with its node
    interval: 1m
    input_series:
      - {values: 0x9, series: 'corolistener_database_replica_healthy{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 0x9, series: 'corolistener_database_replica_healthy{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 0x9, series: 'corolistener_database_replica_healthy{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 0x9, series: 'corolistener_database_replica_healthy{job="corolistener", instance="b", cluster="c", node="n3"}'}
      - {values: 1x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_member{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 0x9, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 0x9, series: 'corolistener_node_member{job="corolistener", instance="b", cluster="c", node="n3"}'}
    promql_expr_test:
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerReplicationBroken", alertstate="firing", severity="warning", cluster="c", node="n2"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerNodeLost", alertstate="firing", severity="critical", cluster="c", node="n3"}'}

  - name: VMs wait, and their reason changes
    interval: 1m
    input_series:
      - {values: 2 2 0x7, series: 'corolistener_vms_waiting{job="corolistener", instance="a", cluster="c", reason="no-proof"}'}
      - {values: 2 2 0x7, series: 'corolistener_vms_waiting{job="corolistener", instance="b", cluster="c", reason="no-proof"}'}
      - {values: 0 0 2x7, series: 'corolistener_vms_waiting{job="corolistener", instance="a", cluster="c", reason="panic"}'}
      - {values: 0 0 2x7, series: 'corolistener_vms_waiting{job="corolistener", instance="b", cluster="c", reason="panic"}'}
      - {values: 1x9, series: 'corolistener_vms_waiting{job="corolistener", instance="a", cluster="c", reason="boot-wait"}'}
      - {values: 0 0 1x7, series: 'corolistener_panic{job="corolistener", instance="a", cluster="c"}'}
      - {values: 0 0 1x7, series: 'corolistener_panic{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 2m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 3m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerVmsWaiting", alertstate="firing", severity="critical", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerPanic", alertstate="firing", severity="critical", cluster="c"}'}
    alert_rule_test:
      - eval_time: 3m
        alertname: CorolistenerVmsWaiting
        exp_alerts:
          - exp_labels: {cluster: c, severity: critical}
            exp_annotations:
              summary: "VMs of c that should run and do not: 2"
              runbook_url: file:///usr/share/doc/corolistener/docs/guide/troubleshooting.md#a-vm-does-not-start

  - name: a cluster is left disarmed, and has no quorum for a while
    interval: 1m
    input_series:
      - {values: 1x59 _x30 1x40 0x9, series: 'corolistener_disarmed{job="corolistener", instance="a", cluster="c"}'}
      - {values: 1x100 _x39, series: 'corolistener_disarmed{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 119m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 121m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerLeftDisarmed", alertstate="firing", severity="critical", cluster="c"}'}
      - eval_time: 135m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []

  - name: a problem without an alert of its own lasts, and so does a note
    interval: 1m
    input_series:
      - {values: 1x20, series: 'corolistener_problems{instance="a", cluster="c", code="hook-silent", level="warning"}'}
      - {values: 0x20, series: 'corolistener_problems{instance="b", cluster="c", code="hook-silent", level="warning"}'}
      - {values: 1x20, series: 'corolistener_problems{instance="a", cluster="c", code="maintenance", level="note"}'}
    promql_expr_test:
      - eval_time: 14m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 16m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerProblem", alertstate="firing", severity="warning", cluster="c", code="hook-silent", level="warning"}'}

  - name: a switch fails for all nodes
    interval: 1m
    input_series:
      - {values: 1x9, series: 'corolistener_node_storages_failed{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_storages_failed{job="corolistener", instance="b", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_storages_failed{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_storages_failed{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_state_disk_failed{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_uplinks_down{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_uplinks_down{job="corolistener", instance="b", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_uplinks_down{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_uplinks_down{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_ring_links_down{job="corolistener", instance="a", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_ring_links_down{job="corolistener", instance="b", cluster="c", node="n1"}'}
      - {values: 1x9, series: 'corolistener_node_ring_links_down{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x9, series: 'corolistener_node_ring_links_down{job="corolistener", instance="b", cluster="c", node="n2"}'}
    promql_expr_test:
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerStorageFailed", alertstate="firing", severity="critical", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerStateDiskFailed", alertstate="firing", severity="critical", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerUplinkDown", alertstate="firing", severity="critical", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerRingLinkDown", alertstate="firing", severity="warning", cluster="c"}'}

  - name: only a member is expected to write to the disk
    interval: 1m
    input_series:
      - {values: 1x4 0x9, series: 'corolistener_node_disk_heartbeat{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x4 0x9, series: 'corolistener_node_disk_heartbeat{job="corolistener", instance="b", cluster="c", node="n2"}'}
      - {values: 0x14, series: 'corolistener_node_disk_heartbeat{job="corolistener", instance="a", cluster="c", node="n3"}'}
      - {values: 0x14, series: 'corolistener_node_disk_heartbeat{job="corolistener", instance="b", cluster="c", node="n3"}'}
      - {values: 1x14, series: 'corolistener_node_member{job="corolistener", instance="a", cluster="c", node="n2"}'}
      - {values: 1x14, series: 'corolistener_node_member{job="corolistener", instance="b", cluster="c", node="n2"}'}
    promql_expr_test:
      - eval_time: 4m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 9m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerDiskLost", alertstate="firing", severity="warning", cluster="c"}'}

  - name: the cluster fills up
    interval: 1m
    input_series:
      - {values: 1x19 0x20, series: 'corolistener_tolerated_failures{job="corolistener", instance="a", cluster="c"}'}
      - {values: 1x19 0x20, series: 'corolistener_tolerated_failures{job="corolistener", instance="b", cluster="c"}'}
      - {values: 1x40, series: 'corolistener_tolerated_failures_wanted{job="corolistener", instance="a", cluster="c"}'}
      - {values: 1x40, series: 'corolistener_tolerated_failures_wanted{job="corolistener", instance="b", cluster="c"}'}
    promql_expr_test:
      - eval_time: 30m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 36m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerToleranceLow", alertstate="firing", severity="warning", cluster="c"}'}

  - name: one daemon is late, and another is late only rarely
    interval: 1m
    input_series:
      - {values: 0+90x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="a", cluster="c", node="n1", le="0.25"}'}
      - {values: 0+100x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="a", cluster="c", node="n1", le="1.0"}'}
      - {values: 0+100x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="a", cluster="c", node="n1", le="+Inf"}'}
      - {values: 0+995x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="b", cluster="c", node="n2", le="0.25"}'}
      - {values: 0+1000x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="b", cluster="c", node="n2", le="1.0"}'}
      - {values: 0+1000x20, series: 'corolistener_loop_delay_seconds_bucket{job="corolistener", instance="b", cluster="c", node="n2", le="+Inf"}'}
    promql_expr_test:
      - eval_time: 15m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerLoopSlow", alertstate="firing", severity="warning", cluster="c", node="n1"}'}

  - name: the link of the mirrors is cut, and later the disk of the current copies fails
    interval: 1m
    input_series:
      - {values: 1x10, series: 'corolistener_problems{job="corolistener", instance="a", cluster="c", code="mirror-apart", level="warning"}'}
      - {values: 1x10, series: 'corolistener_problems{job="corolistener", instance="b", cluster="c", code="mirror-apart", level="warning"}'}
      - {values: 0x4 1x5, series: 'corolistener_problems{job="corolistener", instance="a", cluster="c", code="mirror-frozen", level="error"}'}
    promql_expr_test:
      - eval_time: 1m
        expr: ALERTS{alertstate="firing"}
        exp_samples: []
      - eval_time: 8m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerMirrorsApart", alertstate="firing", severity="warning", cluster="c"}'}
          - {value: 1, labels: 'ALERTS{alertname="CorolistenerMirrorFailed", alertstate="firing", severity="critical", cluster="c", code="mirror-frozen"}'}
