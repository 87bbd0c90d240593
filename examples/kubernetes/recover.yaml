# Runs `slimcluster recover` on the volume of one pod, which becomes the only voter. Follow the steps for a lost
# majority in docs/operate/kubernetes.md of SlimCluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: counter-recover
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      # The same user as in the StatefulSet, because the node must own its files.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: recover
          # Built from the Dockerfile in this folder.
          image: slimcluster:latest
          # If several volumes have survived, stop the pods, and first run a copy of this Job with `--dry-run` on each.
          # Give it another name, and delete no volume yet. Its log shows the last entry. Recover the volume with the
          # highest term, and among equal terms the one with the highest entry.
          command: [slimcluster, recover, /data]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
      volumes:
        - name: data
          persistentVolumeClaim:
            # The claim of the surviving pod.
            claimName: data-counter-0
