# Mounts the member's volume without a daemon, for repairs and restores. Scale the StatefulSet to 0 first.
# Use the image and LEPTON_DIR of your kubernetes.yml, which explains the settings.
# See docs/deploy.md#run-a-member-on-kubernetes.
apiVersion: v1
kind: Pod
metadata: {name: lepton-maintenance}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 7400
    fsGroup: 7400
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  initContainers:
    - name: folder
      image: &image registry.example/lepton
      command:
        - sh
        - -ec
        - find "$LEPTON_DIR" ! -type l -perm /077 -exec chmod go=,g-s {} + 2>/dev/null || true
      env: &env
        - {name: LEPTON_DIR, value: /member/north}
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
  containers:
    - name: lepton
      image: *image
      command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
      env: *env
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {memory: 8Gi}
      volumeMounts: *mounts
      securityContext: *restricted
  volumes:
    - {name: member, persistentVolumeClaim: {claimName: member-lepton-0}}
    - {name: passphrase, secret: {secretName: lepton-passphrase, optional: false}}
    - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 4Gi}}
    - {name: shm, emptyDir: {medium: Memory, sizeLimit: 3Gi}}
