# The agents' metrics have no member-name label, so that unknown peers cannot create time series. To find out
# which member an alert is about, run `gossip status` or open the dashboard.
groups:
  - name: gossip-traffic
    interval: 2s
    rules:
      # gossip-lb has already ruled out stray errors, so a short `for` is enough to ignore a single burst.
      - alert: GossipRequestsFailing
        expr: gossip_lb_backend_error_ratio and gossip_lb_backend_failing == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.backend }} fail at {{ $labels.instance }}"
          description: Clients get status 5xx. `gossip status` names the servers that fail.

      - alert: GossipHAProxyFull
        expr: gossip_lb_maxconn_ratio >= 0.99
        labels: {severity: critical}
        annotations:
          summary: "HAProxy at {{ $labels.instance }} has reached maxconn, and new clients get no response"
          description: Raise maxconn and HAProxy's file descriptor limit. `gossip-lb status` names the limit.

      - alert: GossipHAProxyNearlyFull
        expr: gossip_lb_maxconn_ratio >= 0.9
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "HAProxy at {{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxconn"
          description: Raise maxconn and HAProxy's file descriptor limit. `gossip-lb status` names the limit.

      - alert: GossipServersFailing
        expr: gossip_lb_backend_failing_servers > 0 unless gossip_lb_backend_failing == 1
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "Backend {{ $labels.backend }} at {{ $labels.instance }} has servers that fail requests: {{ $value }}"
          description: Most requests to the backend succeed. `gossip status` names the servers that fail.

      - alert: GossipBackendDown
        expr: gossip_lb_serving == 0 unless gossip_lb_backend_maintenance == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No server of backend {{ $labels.backend }} gets requests at {{ $labels.instance }}"
          description: Requests to this backend fail. `gossip-lb status` shows why each server is out of rotation.

      - alert: GossipServersDown
        expr: gossip_lb_backend_down_servers > 0 and gossip_lb_serving > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backend {{ $labels.backend }} at {{ $labels.instance }} has servers that are DOWN: {{ $value }}"
          description: The other servers take the requests. `gossip-lb status` shows the failed health checks.

      - alert: GossipDeployFailed
        expr: max by (job) (gossip_holds{phase="failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: A deploy failed or its process died, and its servers stay drained
          description: Run `gossip status` on any member. It names the host and the release to roll back to.

      - alert: GossipReleaseStopped
        expr: max by (job, backend) (gossip_lb_backend_stopped_releases) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "A release of {{ $labels.backend }} has failed, and further deploys of it are rejected"
          description: "`gossip status` names the release and its hosts. Deploy another release on those hosts."

      - alert: GossipCertificateExpired
        expr: gossip_lb_certificate_expiry_timestamp_seconds < time()
        labels: {severity: critical}
        annotations:
          summary: "The certificate for {{ $labels.name }} at {{ $labels.instance }} has expired"
          description: Clients reject the certificate. Renew it, or remove it from the certificate directory.

      - alert: GossipCertificateExpiring
        expr: gossip_lb_certificates_expiring > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate at {{ $labels.instance }} is overdue for renewal"
          description: Run `gossip-lb status` to see which certificate it is, and check your ACME client.

      - alert: GossipCertificateOrderFailing
        expr: gossip_lb_certificate_retry_timestamp_seconds > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot order a certificate for {{ $labels.name }} ({{ $labels.reason }})"
          description: "The next attempt is at {{ $value | humanizeTimestamp }}. `gossip-lb status` shows the full reason."

      - alert: GossipCertificateProblem
        expr: gossip_lb_certificate_problems > 0 or gossip_lb_hosts_without_certificate > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use a certificate, or has no certificate for a routed host"
          description: Run `gossip-lb status` to see the file or the host.

  - name: gossip
    rules:
      - alert: GossipMemberFailed
        expr: max by (job) (gossip_members_recently_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: A member failed in the last ten minutes and has not come back
          description: The dashboard of any agent, or `gossip top`, names the member and who reported the failure.

      - alert: GossipViewsDiffer
        expr: count by (job) (count_values by (job) ("view", gossip_view_checksum)) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Agents disagree about the members, with {{ $value }} different views
          description: The network may be partitioned, or there are two clusters. Run `gossip doctor`.

      - alert: GossipMembersFlap
        expr: max by (job) (increase(serf_member_flap[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: Members repeatedly fail and come back
          description: The hosts or the network may be overloaded. `gossip explain NAME` shows who could not reach a member.

      - alert: GossipAgentSlow
        expr: gossip_event_loop_delay_seconds > 0.5 or memberlist_health_score > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent {{ $labels.instance }} is too slow to detect failures reliably
          description: Check the host's CPU load and its network.

      - alert: GossipAgentDown
        expr: up{job="gossip"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The agent {{ $labels.instance }} does not respond

      - alert: GossipReloadRejected
        expr: gossip_reload_rejected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has rejected its changed settings, and may not start with them"
          description: Run gossip status on that host to see the reason. Correct the settings, and reload.

      - alert: GossipRefuses
        expr: sum by (instance, reason) (rate(gossip_refused_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects traffic: {{ $labels.reason }}"
          description: The agent's log names the sources.

  - name: gossip-lb
    rules:
      - alert: GossipChangeHeld
        expr: gossip_lb_phase{phase="held"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is delaying a change of HAProxy's servers"
          description: http://{{ $labels.instance }}/ shows what gossip-lb is waiting for, and what you can do.

      - alert: GossipBalancerDrifts
        expr: gossip_lb_drift == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: HAProxy at {{ $labels.instance }} is not running the desired configuration
          description: http://{{ $labels.instance }}/ shows the reason.

      - alert: GossipBalancersDiffer
        expr: gossip_lb_config_drift > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $value }} other load balancers have different server lists"
          description: The log of {{ $labels.instance }} names the load balancers. One of them may be frozen.
