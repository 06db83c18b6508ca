# Runs one member. See docs/deploy.md#run-a-member-on-kubernetes for how to add it to a network.
# Set ORG and ADDRESS first: they are written to the member's card.
apiVersion: v1
kind: Service
metadata: {name: lepton}
spec:
  type: LoadBalancer
  selector: {app: lepton}
  ports:
    - {name: members, port: 7400}
    # Only a member that sends invites needs this port.
    - {name: join, port: 7401}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: lepton}
spec:
  serviceName: lepton
  # Never scale up: two daemons with one key sign conflicting votes, which gets the member suspended.
  replicas: 1
  selector: {matchLabels: {app: lepton}}
  template:
    metadata:
      labels: {app: lepton}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9464"}
    spec:
      # The daemon needs this time to cancel batch jobs and shut down cloud machines.
      terminationGracePeriodSeconds: 180
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: folder
          # Replace it with the image in your registry.
          image: &image registry.example/lepton
          command:
            - sh
            - -ec
            - |
              # When Kubernetes applies fsGroup, it opens every file to the group, and Lepton refuses such keys.
              find "$LEPTON_DIR" ! -type l -perm /077 -exec chmod go=,g-s {} + 2>/dev/null || true
              [ -e "$LEPTON_DIR/node.toml" ] ||
                lepton init --org "$ORG" --listen 0.0.0.0:7400 --address "$ADDRESS" --join-listen 0.0.0.0:7401
              grep -Eq '^[[ ]*metrics[]. =]' "$LEPTON_DIR/node.toml" ||
                printf '\n[metrics]\nlisten = "0.0.0.0:9464"\n' >> "$LEPTON_DIR/node.toml"
          env: &env
            - {name: ORG, value: north}
            - {name: ADDRESS, value: "north.example:7400"}
            # A subdirectory, because root owns the mount point.
            - {name: LEPTON_DIR, value: /member/north}
            # Not the image's /run/secrets, below which Kubernetes mounts service account tokens.
            - {name: CREDENTIALS_DIRECTORY, value: /run/credentials/lepton}
          volumeMounts: &mounts
            - {name: member, mountPath: /member}
            - {name: passphrase, mountPath: /run/credentials/lepton, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: shm, mountPath: /dev/shm}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
        - name: network
          image: *image
          # `lepton network join` applies after it has installed the genesis, and dies if this container exits first.
          command:
            - sh
            - -c
            - >-
              [ -e "$LEPTON_DIR/genesis.json" ] ||
              { until [ -e "$LEPTON_DIR/genesis.json" ]; do sleep 2; done; sleep 30; }
          env: *env
          volumeMounts: *mounts
          securityContext: *restricted
      containers:
        - name: lepton
          image: *image
          env: *env
          ports:
            - {name: members, containerPort: 7400}
            - {name: join, containerPort: 7401}
            # Metrics have no authentication, so the Service leaves this port out.
            - {name: metrics, containerPort: 9464}
          livenessProbe:
            exec: {command: [lepton, status, --json]}
            initialDelaySeconds: 60
            periodSeconds: 60
            timeoutSeconds: 20
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # By default, a worker may use three quarters of this.
            limits: {memory: 8Gi}
          volumeMounts: *mounts
          securityContext: *restricted
      volumes:
        - name: passphrase
          # Podman 4.3 crashes without `optional`.
          secret: {secretName: lepton-passphrase, optional: false}
        # Both hold unencrypted data, so they are in memory. Their files count against the memory limit.
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 4Gi}}
        # The default of 64 MiB is too small for a decrypted folder of images, which can have 2 GiB.
        - {name: shm, emptyDir: {medium: Memory, sizeLimit: 3Gi}}
  volumeClaimTemplates:
    - metadata: {name: member}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
