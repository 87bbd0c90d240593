# Three pods of `counter` without disks: the state is lost if most pods stop at the same time.
# docs/operate/kubernetes.md of SlimCluster explains it.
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
  # Do not add `unhealthyPodEvictionPolicy: AlwaysAllow`. A pod that is not ready may still vote, and has no disk. So a
  # drain could take most voters, and the state with them.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: counter
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: counter
spec:
  replicas: 3
  # A pod gives its vote to a new one before it stops, so the new one must be there first.
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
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
          # During an update, only the new pods count, because the old ones will go.
          matchLabelKeys:
            - pod-template-hash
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
                matchLabelKeys:
                  - pod-template-hash
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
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
            - name: SLIMCLUSTER_EPHEMERAL
              value: "true"
            # The image may name a data directory, which would contradict the line above.
            - name: SLIMCLUSTER_DATA
              value: ""
            # Only `slimcluster agent` reads this. It keeps one queue from taking all memory.
            - name: SLIMCLUSTER_QUEUE_BYTES_MAX
              value: 64Mi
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
          # The liveness probe begins when the pod first answers.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 1
            failureThreshold: 120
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
            - name: tmp
              mountPath: /tmp
      # Without a data directory, databases lie in the temporary folder, and the root is read-only.
      volumes:
        - name: tmp
          emptyDir: {}
