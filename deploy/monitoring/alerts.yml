# Metrics have no member-name label, so that unknown peers cannot create time series. To find out which member
# an alert is about, open the agent's dashboard.
groups:
  - name: gossip
    rules:
      - alert: GossipMemberFailed
        expr: max by (job) (gossip_members{status="failed"}) > 0 and max by (job) (increase(serf_member_failed[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A member failed in the last ten minutes and has not come back
          description: The page of any agent, or `gossip top`, says which one and who noticed it.

      - alert: GossipViewsDiffer
        expr: count by (job) (count_values by (job) ("view", gossip_view_checksum)) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Agents see different members, {{ $value }} views in all
          description: The network may be split, or there are two clusters. `gossip doctor` looks for the fault.

      - alert: GossipMembersFlap
        expr: max by (job) (increase(serf_member_flap[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: Members fail and come back again and again
          description: They, or the network, are overloaded. `gossip explain NAME` tells who could not reach them.

      - alert: GossipAgentSlow
        expr: gossip_event_loop_delay_seconds > 0.5 or memberlist_health_score > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent {{ $labels.instance }} is too slow to be a good witness
          description: Give it processor time, or look at its network.

      - alert: GossipAgentDown
        expr: up{job="gossip"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The agent {{ $labels.instance }} does not answer

      - alert: GossipRefuses
        expr: sum by (instance, reason) (rate(gossip_refused_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses traffic: {{ $labels.reason }}"
          description: The log of the agent names the sources.

  - name: gossip-lb
    rules:
      - alert: GossipChangeHeld
        expr: gossip_lb_phase{phase="held"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds a change of HAProxy's servers"
          description: http://{{ $labels.instance }}/ says what it waits for and what would end it.

      - alert: GossipBalancerDrifts
        expr: gossip_lb_drift == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: HAProxy at {{ $labels.instance }} does not run what was decided
          description: http://{{ $labels.instance }}/ says why.

      - alert: GossipBalancersDiffer
        expr: gossip_lb_config_drift > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $value }} other balancers have different servers"
          description: The log of {{ $labels.instance }} names them; one of them may be frozen.
