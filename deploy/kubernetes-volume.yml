# An empty volume to restore into, which the StatefulSet then adopts by its name.
# See docs/deploy.md#run-a-member-on-kubernetes.
# It is not in the maintenance pod's file, because `kubectl delete --filename` would then delete the member.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: member-lepton-0}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 20Gi}}
