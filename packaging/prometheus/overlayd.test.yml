# promtool test rules overlayd.test.yml: each alert fires in its case, and in no other.
rule_files: [overlayd.rules.yml]
evaluation_interval: 1m

tests:
  - name: all is well
    interval: 1m
    input_series:
      - { series: 'up{job="overlayd", instance="a"}', values: '1x60' }
      - { series: 'overlayd_members{job="overlayd", instance="a", state="alive"}', values: '2x60' }
      - { series: 'overlayd_members{job="overlayd", instance="b", state="alive"}', values: '2x60' }
      - { series: 'overlayd_members{job="overlayd", instance="a", state="dead"}', values: '0x60' }
      - { series: 'overlayd_members{job="overlayd", instance="b", state="dead"}', values: '1x60' }
      - { series: 'overlayd_ephemeral_members{job="overlayd", instance="a", state="dead"}', values: '0x60' }
      - { series: 'overlayd_ephemeral_members{job="overlayd", instance="b", state="dead"}', values: '1x60' }
      - {
          series: 'overlayd_drops_total{job="overlayd", instance="a", reason="no-destination"}',
          values: '0+6000x60',
        }
      - { series: 'overlayd_drops_total{job="overlayd", instance="a", reason="guard-ip"}', values: '0+60x60' }
      - { series: 'overlayd_peer_loss_ratio{job="overlayd", instance="a", peer="b"}', values: '0.01x60' }
      - { series: 'overlayd_relayed_peers{job="overlayd", instance="a"}', values: '0x60' }
      - { series: 'overlayd_addresses_free{job="overlayd", instance="a", network="blue"}', values: '0x60' }
      - { series: 'overlayd_addresses_free{job="overlayd", instance="b", network="blue"}', values: '100x60' }
      - { series: 'overlayd_addresses_owned{job="overlayd", instance="a", network="blue"}', values: '128x60' }
      - { series: 'overlayd_addresses_owned{job="overlayd", instance="b", network="blue"}', values: '128x60' }
      - { series: 'overlayd_state_divergences_total{job="overlayd", instance="a"}', values: '3x60' }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []

  - name: a daemon that does not respond
    interval: 1m
    input_series:
      - { series: 'up{job="overlayd", instance="a"}', values: '1x10 0x10' }
    alert_rule_test:
      - { alertname: OverlaydDown, eval_time: 10m, exp_alerts: [] }
      - alertname: OverlaydDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, job: overlayd, instance: a }
            exp_annotations:
              summary: overlayd on a does not respond
              description: Containers on that host may be unreachable. See "systemctl status overlayd" and its log.

  - name: one host is cautious for half an hour with gaps, and another only after its start
    interval: 1m
    input_series:
      - { series: 'overlayd_cautious{job="overlayd", instance="a"}', values: '0x9 1x7 0 1 stale 1x18 0x20' }
      - { series: 'overlayd_cautious{job="overlayd", instance="b"}', values: '_x15 1x2 0x40' }
    alert_rule_test:
      - { alertname: OverlaydHostCautious, eval_time: 20m, exp_alerts: [] }
      - alertname: OverlaydHostCautious
        eval_time: 26m
        exp_alerts:
          - exp_labels: { severity: warning, job: overlayd, instance: a }
            exp_annotations:
              summary: overlayd on a keeps running late
              description: That host waits longer before it declares a peer dead. Check it for a shortage of CPU or memory, or a slow disk.
      - { alertname: OverlaydHostCautious, eval_time: 46m, exp_alerts: [] }

  - name: a host dies, the observer restarts, and the host is revoked half an hour later
    interval: 1m
    input_series:
      - {
          series: 'overlayd_members{job="overlayd", instance="a", state="dead"}',
          values: '0x9 1x9 _ 1x19 0x10',
        }
      - { series: 'overlayd_ephemeral_members{job="overlayd", instance="a", state="dead"}', values: '0x60' }
    alert_rule_test:
      - { alertname: OverlaydHostDead, eval_time: 12m, exp_alerts: [] }
      - alertname: OverlaydHostDead
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: warning, job: overlayd }
            exp_annotations:
              summary: 1 hosts of the cluster are dead
              description: '"overlayd peers" on any other host names them. Remove a host that is permanently gone with "overlayd peers rm HOST".'
      - { alertname: OverlaydHostDead, eval_time: 45m, exp_alerts: [] }

  - name: a service loses its backends while one observer restarts, and another is only redeployed
    interval: 1m
    input_series:
      - {
          series: 'overlayd_service_unavailable{job="overlayd", instance="a", network="blue", service="web"}',
          values: '_x5 1x3 stale',
        }
      - {
          series: 'overlayd_service_unavailable{job="overlayd", instance="b", network="blue", service="web"}',
          values: '_x5 1x14 stale',
        }
      - {
          series: 'overlayd_service_unavailable{job="overlayd", instance="b", network="blue", service="api"}',
          values: '_x6 1 1 stale',
        }
    alert_rule_test:
      - { alertname: OverlaydServiceWithoutBackends, eval_time: 6m, exp_alerts: [] }
      - alertname: OverlaydServiceWithoutBackends
        eval_time: 8m
        exp_alerts: &web
          - exp_labels: { severity: critical, job: overlayd, network: blue, service: web }
            exp_annotations:
              summary: Service web on network blue has no healthy backend
              description: '"overlayd services" shows the state of each backend, and "overlayd peers" the hosts that are down.'
      - { alertname: OverlaydServiceWithoutBackends, eval_time: 18m, exp_alerts: *web }
      - { alertname: OverlaydServiceWithoutBackends, eval_time: 21m, exp_alerts: [] }

  - name: troubles of the cluster
    interval: 1m
    input_series:
      - { series: 'overlayd_members{job="overlayd", instance="a", state="alive"}', values: '3x60' }
      - { series: 'overlayd_members{job="overlayd", instance="b", state="alive"}', values: '1x60' }
      - { series: 'overlayd_members{job="overlayd", instance="a", state="dead"}', values: '0x60' }
      - { series: 'overlayd_members{job="overlayd", instance="b", state="dead"}', values: '2x60' }
      - { series: 'overlayd_ephemeral_members{job="overlayd", instance="a", state="dead"}', values: '0x60' }
      - { series: 'overlayd_ephemeral_members{job="overlayd", instance="b", state="dead"}', values: '0x60' }
      - {
          series: 'overlayd_drops_total{job="overlayd", instance="a", reason="no-session"}',
          values: '0+6000x60',
        }
      - { series: 'overlayd_peer_loss_ratio{job="overlayd", instance="a", peer="b"}', values: '0.25x60' }
      - { series: 'overlayd_relayed_peers{job="overlayd", instance="a"}', values: '2x60' }
      - { series: 'overlayd_peer_blocked{job="overlayd", instance="a", peer="b"}', values: '1x60' }
      - { series: 'overlayd_addresses_free{job="overlayd", instance="a", network="blue"}', values: '8x60' }
      - { series: 'overlayd_addresses_owned{job="overlayd", instance="a", network="blue"}', values: '256x60' }
      - { series: 'overlayd_membership_entries{job="overlayd", limit="admissions"}', values: '8x60' }
      - { series: 'overlayd_membership_entries_max{job="overlayd", limit="admissions"}', values: '10x60' }
      - { series: 'overlayd_state_divergences_total{job="overlayd", instance="a"}', values: '0x29 1x30' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="OverlaydHostDead"}', value: 1 }
          - { labels: '{alertname="OverlaydDataPortBlocked"}', value: 1 }
          - { labels: '{alertname="OverlaydClusterSplit"}', value: 1 }
          - { labels: '{alertname="OverlaydFramesDropped"}', value: 1 }
          - { labels: '{alertname="OverlaydPathLossy"}', value: 1 }
          - { labels: '{alertname="OverlaydPathRelayed"}', value: 1 }
          - { labels: '{alertname="OverlaydAddressesShort"}', value: 1 }
          - { labels: '{alertname="OverlaydMembershipLimitNear"}', value: 1 }
          - { labels: '{alertname="OverlaydStateDiverged"}', value: 1 }
    alert_rule_test:
      - alertname: OverlaydFramesDropped
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, job: overlayd, instance: a, reason: no-session }
            exp_annotations:
              summary: 'a drops 100 frames a second: no-session'
              description: docs/reference/drop-reasons.md explains what "no-session" means, and what to do.
