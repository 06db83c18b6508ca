# Tests alerts.yml: promtool test rules deploy/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy member with a running job
    interval: 1m
    input_series:
      - {series: 'up{job="lepton", instance="north"}', values: 1x300}
      - {series: 'lepton_height{instance="north"}', values: 100+1x300}
      - {series: 'lepton_votes{instance="north"}', values: 1x300}
      - {series: 'lepton_quorum{instance="north"}', values: 3x300}
      - {series: 'lepton_transactions_waiting{instance="north"}', values: 5x300}
      - {series: 'lepton_peer_linked{instance="north", peer="east"}', values: 1x300}
      - {series: 'lepton_peer_linked{instance="north", peer="west"}', values: 1x300}
      - {series: 'lepton_peer_height{instance="north", peer="east"}', values: 102+1x300}
      - {series: 'lepton_peer_faults_total{instance="north", peer="east"}', values: 3x300}
      - {series: 'lepton_training{instance="north"}', values: 1x300}
      - {series: 'lepton_training_rounds_total{instance="north"}', values: 0+1x300}
      - {series: 'lepton_certificate_expiry_timestamp_seconds{instance="north"}', values: 31536000x300}
      - {series: 'lepton_disk_free_bytes{instance="north"}', values: 50000000000x300}
      - {series: 'lepton_approvals_pending{instance="north", kind="job"}', values: 0x270 1x30}
      - {series: 'lepton_compute_up{instance="north"}', values: 1x300}
      - {series: 'lepton_problem{instance="north", area="keys"}', values: 0x297 1x2}
    alert_rule_test:
      - {eval_time: 5h, alertname: LeptonProblem}
      - {eval_time: 5h, alertname: LeptonDown}
      - {eval_time: 5h, alertname: LeptonWithoutQuorum}
      - {eval_time: 5h, alertname: LeptonStandsStill}
      - {eval_time: 5h, alertname: LeptonDoesNotVote}
      - {eval_time: 5h, alertname: LeptonBehind}
      - {eval_time: 5h, alertname: LeptonPeerAway}
      - {eval_time: 5h, alertname: LeptonPeerFaults}
      - {eval_time: 5h, alertname: LeptonTrainingStandsStill}
      - {eval_time: 5h, alertname: LeptonCertificateEnds}
      - {eval_time: 5h, alertname: LeptonDiskFull}
      - {eval_time: 5h, alertname: LeptonApprovalWaiting}
      - {eval_time: 5h, alertname: LeptonClusterDown}

  - name: of three pods, north vanishes and east is replaced at another address
    interval: 1m
    input_series:
      - {series: 'up{job="lepton", namespace="north", pod="lepton-0", instance="a"}', values: 1x10 stale}
      - {series: 'up{job="lepton", namespace="east", pod="lepton-0", instance="b"}', values: 1x10 stale}
      - {series: 'up{job="lepton", namespace="east", pod="lepton-0", instance="c"}', values: _x13 1x30}
      - {series: 'up{job="lepton", namespace="west", pod="lepton-0", instance="d"}', values: 1x40}
    alert_rule_test:
      - {eval_time: 15m, alertname: LeptonDown}
      - eval_time: 30m
        alertname: LeptonDown
        exp_alerts:
          - exp_labels: {severity: critical, job: lepton, namespace: north, pod: lepton-0}
            exp_annotations:
              summary: "The pod north/lepton-0 has vanished. Run kubectl describe statefulset."

  - name: the only target vanishes
    interval: 1m
    input_series:
      - {series: 'up{job="lepton", instance="north"}', values: 1x10 stale}
    alert_rule_test:
      - eval_time: 30m
        alertname: LeptonDown
        exp_alerts:
          - exp_labels: {severity: critical, job: lepton}
            exp_annotations:
              summary: "Prometheus has no target in the job 'lepton'. Check that the daemon runs, and that it is scraped under this name."

  - name: a member that triggers every alert
    interval: 1m
    input_series:
      - {series: 'up{job="lepton", instance="north"}', values: 0x300}
      - {series: 'lepton_height{instance="north"}', values: 100x300}
      - {series: 'lepton_votes{instance="north"}', values: 0x300}
      - {series: 'lepton_quorum{instance="north"}', values: 3x300}
      - {series: 'lepton_transactions_waiting{instance="north"}', values: 5x300}
      - {series: 'lepton_peer_linked{instance="north", peer="east"}', values: 1x300}
      - {series: 'lepton_peer_linked{instance="north", peer="west"}', values: 0x300}
      - {series: 'lepton_peer_height{instance="north", peer="east"}', values: 130x300}
      - {series: 'lepton_peer_faults_total{instance="north", peer="east"}', values: 0+1x300}
      - {series: 'lepton_training{instance="north"}', values: 1x300}
      - {series: 'lepton_training_rounds_total{instance="north"}', values: 7x300}
      - {series: 'lepton_certificate_expiry_timestamp_seconds{instance="north"}', values: 864000x300}
      - {series: 'lepton_disk_free_bytes{instance="north"}', values: 1073741824x300}
      - {series: 'lepton_approvals_pending{instance="north", kind="job"}', values: 2x300}
      - {series: 'lepton_approvals_pending{instance="north", kind="motion"}', values: 0x300}
      - {series: 'lepton_compute_up{instance="north"}', values: 0x300}
      - {series: 'lepton_problem{instance="north", area="keys"}', values: 0x300}
      - {series: 'lepton_problem{instance="north", area="vault"}', values: 2x300}
    alert_rule_test:
      - eval_time: 5h
        alertname: LeptonProblem
        exp_alerts:
          - exp_labels: {severity: critical, instance: north, area: vault}
            exp_annotations:
              summary: "The self-check at north has a finding in the area 'vault'. Run lepton doctor for the fix."
      - eval_time: 5h
        alertname: LeptonDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: north, job: lepton}
            exp_annotations:
              summary: "The daemon at north is not responding. Run lepton doctor, and then restart it."
      - eval_time: 5h
        alertname: LeptonWithoutQuorum
        exp_alerts:
          - exp_labels: {severity: critical, instance: north}
            exp_annotations:
              summary: "north is connected to too few members for a quorum. Run lepton doctor."
      - eval_time: 5h
        alertname: LeptonStandsStill
        exp_alerts:
          - exp_labels: {severity: critical, instance: north}
            exp_annotations:
              summary: "Transactions are pending at north, but no blocks are being committed. Run lepton doctor."
      - eval_time: 5h
        alertname: LeptonDoesNotVote
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "north is not voting on blocks. Run lepton status to see why."
      - eval_time: 5h
        alertname: LeptonBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "north is 30 blocks behind its peers. Run lepton doctor."
      - eval_time: 5h
        alertname: LeptonPeerAway
        exp_alerts:
          - exp_labels: {severity: warning, instance: north, peer: west}
            exp_annotations:
              summary: "north has been disconnected from west for an hour. Run lepton doctor or contact that member."
      - eval_time: 5h
        alertname: LeptonPeerFaults
        exp_alerts:
          - exp_labels: {severity: warning, instance: north, peer: east}
            exp_annotations:
              summary: "east is sending invalid messages to north. Search the log for 'peer fault'."
      - eval_time: 5h
        alertname: LeptonTrainingStandsStill
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "No training round has completed at north for hours. Run lepton job list to see who is blocking it."
      - eval_time: 5h
        alertname: LeptonCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "The TLS certificate of north expires at 1970-01-11 00:00:00 +0000 UTC. Run lepton keys rotate tls."
      - eval_time: 5h
        alertname: LeptonDiskFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "north has 1GiB of disk space left. Free some space, or the daemon will exit when the disk is full."
      - eval_time: 5h
        alertname: LeptonApprovalWaiting
        exp_alerts:
          - exp_labels: {severity: info, instance: north, kind: job}
            exp_annotations:
              summary: "2 decision(s) of the kind 'job' are waiting for the operator of north. Open lepton web, or run lepton status."
      - eval_time: 5h
        alertname: LeptonClusterDown
        exp_alerts:
          - exp_labels: {severity: warning, instance: north}
            exp_annotations:
              summary: "north cannot use its Dask cluster. Run lepton doctor."
