# Three pods of `counter`, each with a disk. docs/operate/kubernetes.md of SlimCluster explains it.
# It needs Kubernetes 1.30 or later, for the `sleep` of `preStop`.
# First create the key: kubectl create secret generic counter-key --from-literal=key="$(openssl rand -hex 32)"
# For clients. It leads only to pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: counter
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app: counter
  ports:
    - name: http
      port: 80
      targetPort: http
---
# For the pods: this name resolves to the address of each one.
apiVersion: v1
kind: Service
metadata:
  name: counter-nodes
spec:
  clusterIP: None
  # A pod becomes ready only after the cluster has formed, so the pods must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app: counter
  ports:
    - name: node-tcp
      port: 60001
    - name: node-udp
      port: 60001
      protocol: UDP
---
# Kubernetes takes one pod at a time when it empties a host.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: counter
spec:
  maxUnavailable: 1
  # Otherwise two pods that run but are not ready could never be evicted, not even to fix them. The price: such a pod
  # may still vote, and a drain takes it although another pod is down.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app: counter
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter
spec:
  serviceName: counter-nodes
  # Change the number here. The next `kubectl apply` would undo a `kubectl scale`, and could delete voters.
  replicas: 3
  # The first pod is ready only when the others run, so all must start at the same time.
  podManagementPolicy: Parallel
  # A rolling update ignores the budget, and would stop a second pod while one is down. So a change of this file
  # replaces no pod by itself: run the script examples/kubernetes/roll-out of SlimCluster after each one.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: counter
  template:
    metadata:
      labels:
        app: counter
    spec:
      # Otherwise a Service named `slimcluster` would set SLIMCLUSTER_PORT, which the node reads as its own setting.
      enableServiceLinks: false
      # After the 5 s of `preStop`, a pod needs up to 10 s to finish its requests and to move its work to other nodes.
      # Add SLIMCLUSTER_JOB_GRACE_PERIOD to this time, if you set it.
      terminationGracePeriodSeconds: 30
      # Each pod runs on a host of its own, if there are enough.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: counter
      # Each pod runs in a zone of its own, if there are enough. As a second constraint above, this would switch off
      # the first one on machines without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app: counter
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: counter
          image: counter:latest
          env:
            - name: SLIMCLUSTER_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SLIMCLUSTER_ADVERTISE
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Kubernetes 1.35 copies this label from the host. Without the label, the node has no zone.
            - name: SLIMCLUSTER_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # The cluster key encrypts and authenticates the traffic between the pods.
            - name: SLIMCLUSTER_KEY
              valueFrom:
                secretKeyRef:
                  name: counter-key
                  key: key
            # This is the default, but not in 0.1.8. After a rollback to that, a sidecar could let strangers in.
            - name: SLIMCLUSTER_REQUIRE_TOKEN
              value: "true"
            - name: SLIMCLUSTER_CLUSTER
              value: counter
            - name: SLIMCLUSTER_NODES
              value: "3"
            - name: SLIMCLUSTER_SEEDS
              value: counter-nodes:60001
            # That Service lists every running pod, because it has `publishNotReadyAddresses`.
            - name: SLIMCLUSTER_SEEDS_COMPLETE
              value: "true"
            # All addresses of the pod, of IPv4 and IPv6.
            - name: SLIMCLUSTER_BIND
              value: "::"
            - name: SLIMCLUSTER_HTTP
              value: "[::]:8081"
            # The status and the metrics need no API token on this port, so keep it out of the Service for clients.
            - name: SLIMCLUSTER_OPS
              value: "[::]:8082"
            - name: SLIMCLUSTER_DATA
              value: /data
            # Only `slimcluster agent` reads this. It keeps one queue from taking all memory.
            - name: SLIMCLUSTER_QUEUE_BYTES_MAX
              value: 128Mi
          ports:
            - name: http
              containerPort: 8081
            - name: ops
              containerPort: 8082
            - name: node-tcp
              containerPort: 60001
            - name: node-udp
              containerPort: 60001
              protocol: UDP
          # A starting node verifies its stored data before it responds to HTTP requests. It gets ten minutes for that,
          # before the liveness probe takes over.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 1
            failureThreshold: 600
          # Never use /readyz here. It fails while the cluster is forming or the node is catching up, so Kubernetes
          # would keep restarting all pods whenever the cluster has no majority.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
          # A terminating pod keeps serving, because load balancers need some seconds to learn that it stops.
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          # A pod refuses new data before it reaches the limit, to avoid an OOM kill.
          # docs/operate/tuning.md of SlimCluster says how much fits.
          resources:
            requests:
              cpu: 100m
              memory: 1Gi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      # The tools and your own code may need a temporary folder, and the root is read-only.
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 4Gi
