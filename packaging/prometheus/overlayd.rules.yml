# Alerts for Prometheus: put this file where rule_files of prometheus.yml finds it. They expect a scrape job named "overlayd".
groups:
  - name: overlayd
    rules:
      - alert: OverlaydDown
        expr: up{job="overlayd"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: overlayd on {{ $labels.instance }} does not respond
          description: Containers on that host may be unreachable. See "systemctl status overlayd" and its log.

      - alert: OverlaydHostDead
        # Ephemeral hosts are removed automatically.
        expr: max by (job) (overlayd_members{state="dead"} - overlayd_ephemeral_members{state="dead"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} hosts of the cluster are dead'
          description: '"overlayd peers" on any other host names them. Remove a host that is permanently gone with "overlayd peers rm HOST".'

      - alert: OverlaydHostCautious
        # An overloaded host misses scrapes, and is punctual between bursts of work.
        expr: avg_over_time(overlayd_cautious[10m]) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: overlayd on {{ $labels.instance }} keeps running late
          description: That host waits longer before it declares a peer dead. Check it for a shortage of CPU or memory, or a slow disk.

      - alert: OverlaydDataPortBlocked
        expr: overlayd_peer_blocked == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No container traffic passes between {{ $labels.instance }} and {{ $labels.peer }}
          description: '"overlayd doctor" on that host names the firewall port to open.'

      - alert: OverlaydClusterSplit
        expr: |
          max by (job) (overlayd_members{state="alive"}) - min by (job) (overlayd_members{state="alive"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Hosts disagree about which hosts are alive
          description: Some hosts see {{ $value }} fewer peers than others. Run "overlayd doctor" on the host that sees the fewest.

      - alert: OverlaydFramesDropped
        # Left out: what is dropped in normal operation.
        expr: |
          sum by (job, instance, reason) (
            rate(overlayd_drops_total{reason!~"no-destination|link-local|same-port|no-port|unknown-vni|split-horizon|no-peer|arp-no-address"}[5m])
          ) > 10
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} drops {{ $value | humanize }} frames a second: {{ $labels.reason }}'
          description: docs/reference/drop-reasons.md explains what "{{ $labels.reason }}" means, and what to do.

      - alert: OverlaydPathLossy
        expr: overlayd_peer_loss_ratio > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanizePercentage }} of packets from {{ $labels.instance }} to {{ $labels.peer }} are lost'
          description: The packets are lost in the underlay, not in overlayd. Check the interfaces and switches between the two hosts.

      - alert: OverlaydPathRelayed
        expr: overlayd_relayed_peers > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} reaches {{ $value }} hosts only through a relay'
          description: '"overlayd doctor" on that host names the firewall port to open.'

      - alert: OverlaydServiceWithoutBackends
        # One host's report is enough, because each host balances its own clients.
        expr: max by (job, network, service) (overlayd_service_unavailable) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} on network {{ $labels.network }} has no healthy backend
          description: '"overlayd services" shows the state of each backend, and "overlayd peers" the hosts that are down.'

      - alert: OverlaydAddressesShort
        expr: |
          sum by (job, network) (overlayd_addresses_free) / sum by (job, network) (overlayd_addresses_owned) < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Network {{ $labels.network }} has {{ $value | humanizePercentage }} of its addresses left'
          description: New containers will soon get no address. Remove unused containers, or create a network with a larger subnet.

      - alert: OverlaydMembershipLimitNear
        expr: max by (job, limit) (overlayd_membership_entries / overlayd_membership_entries_max) >= 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The cluster uses {{ $value | humanizePercentage }} of its limit "{{ $labels.limit }}"'
          description: '"overlayd doctor" shows the fix, and names the members that delay the clean-up.'

      - alert: OverlaydStateDiverged
        expr: increase(overlayd_state_divergences_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} had to repair records of the cluster'
          description: This is a bug in overlayd. Please report it with the logs of that host.
