# Alert rules for Prometheus. `promtool test rules deploy/alerts.test.yml` tests them.
groups:
  - name: lepton
    rules:
      - alert: LeptonDown
        # A target that vanishes from service discovery has no `up` at all. A StatefulSet's pod keeps its name when it
        # is replaced, so the second clause finds one missing member among several. The third needs no history.
        expr: >-
          up{job="lepton"} == 0
          or (
            (max by (job, namespace, pod) (max_over_time(up{job="lepton", pod!=""}[1d])) unless on (job, namespace, pod) up)
            or on (job) absent(up{job="lepton"})
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if $labels.instance }}The daemon at {{ $labels.instance }} is not responding. Run lepton doctor, and then restart it.
            {{- else if $labels.pod }}The pod {{ $labels.namespace }}/{{ $labels.pod }} has vanished. Run kubectl describe statefulset.
            {{- else }}Prometheus has no target in the job 'lepton'. Check that the daemon runs, and that it is scraped under this name.
            {{- end }}

      - alert: LeptonWithoutQuorum
        expr: lepton_quorum > 1 + sum without (peer) (lepton_peer_linked)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is connected to too few members for a quorum. Run lepton doctor."

      - alert: LeptonStandsStill
        expr: lepton_transactions_waiting > 0 and changes(lepton_height[10m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Transactions are pending at {{ $labels.instance }}, but no blocks are being committed. Run lepton doctor."

      - alert: LeptonProblem
        expr: lepton_problem > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The self-check at {{ $labels.instance }} has a finding in the area '{{ $labels.area }}'. Run lepton doctor for the fix."

      - alert: LeptonDoesNotVote
        expr: lepton_votes == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not voting on blocks. Run lepton status to see why."

      - alert: LeptonBehind
        expr: max without (peer) (lepton_peer_height) - lepton_height > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} blocks behind its peers. Run lepton doctor."

      - alert: LeptonPeerAway
        expr: lepton_peer_linked == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been disconnected from {{ $labels.peer }} for an hour. Run lepton doctor or contact that member."

      - alert: LeptonPeerFaults
        expr: increase(lepton_peer_faults_total[1h]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is sending invalid messages to {{ $labels.instance }}. Search the log for 'peer fault'."

      - alert: LeptonTrainingStandsStill
        expr: lepton_training == 1 and increase(lepton_training_rounds_total[2h]) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No training round has completed at {{ $labels.instance }} for hours. Run lepton job list to see who is blocking it."

      - alert: LeptonCertificateEnds
        expr: 0 < lepton_certificate_expiry_timestamp_seconds < time() + 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires at {{ $value | humanizeTimestamp }}. Run lepton keys rotate tls."

      - alert: LeptonDiskFull
        expr: lepton_disk_free_bytes < 5e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left. Free some space, or the daemon will exit when the disk is full."

      - alert: LeptonApprovalWaiting
        expr: lepton_approvals_pending > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} decision(s) of the kind '{{ $labels.kind }}' are waiting for the operator of {{ $labels.instance }}. Open lepton web, or run lepton status."

      - alert: LeptonClusterDown
        expr: lepton_compute_up == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its Dask cluster. Run lepton doctor."
