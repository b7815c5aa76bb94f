apiVersion: v1
kind: Service
metadata:
  name: lock-redis
  labels:
    app.kubernetes.io/name: lock-redis
spec:
  # A headless Service gives each node its own DNS name, such as lock-redis-0.lock-redis. Clients must address the nodes
  # individually, so never put a load balancer in front of them.
  clusterIP: None
  # DNS names must resolve before a pod is ready: held locks are renewed on recently restarted nodes, and the first client of
  # a new deployment has to reach all five nodes before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: lock-redis
  ports:
    - name: redis
      port: 6379
      targetPort: redis
    - name: metrics
      port: 9121
      targetPort: metrics
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lock-redis
  labels:
    app.kubernetes.io/name: lock-redis
spec:
  serviceName: lock-redis
  # Must match the number of nodes in list/list.yaml. Follow the runbook to change it, because two clients with
  # different node lists can both have a majority.
  replicas: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: lock-redis
  # Start pods in parallel, for example after a power cut, so that an unschedulable pod does not block the rest. Updates
  # are sequential only for Ready pods, so all must be Ready before you apply one.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # A restarted node does not vote for the clients' max_ttl (60 s) plus one second, and a rollout must wait that long
  # before it stops the next node. Some Kubernetes versions ignore this field with Parallel, so never shorten the
  # readiness probe's delay.
  minReadySeconds: 61
  # Keep the volumes when the StatefulSet is deleted or scaled down, so that a node comes back with its data.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lock-redis
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9121"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Redis normally flushes its data and exits within a second. The rest is a margin for a slow disk.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Required rather than preferred, because two nodes on one machine fail together, and one more failure then
          # causes an outage. It is better for a pod to stay pending than to share a machine with another lock node.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: lock-redis
      topologySpreadConstraints:
        # Spread the nodes, so that losing one of three zones takes down at most two of the five. This is only a
        # preference, to support clusters without zones. The `zones` component makes it mandatory.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lock-redis
      initContainers:
        - name: users
          image: redis:8.2.11
          command: ["sh", "/etc/lock-redis/users.sh"]
          securityContext: &locked-down
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 100m, memory: 32Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/lock-redis, readOnly: true}
            - {name: secret, mountPath: /run/secrets/lock-redis, readOnly: true}
            - {name: users, mountPath: /run/lock-redis}
      containers:
        - name: redis
          image: redis:8.2.11
          # Keep maxmemory below half of the memory limit. During an AOF rewrite, the forked process can end up with a
          # second copy of the data, and client buffers, fragmentation and allocator overhead need the rest.
          command: ["redis-server", "/etc/lock-redis/redis.conf", "--maxmemory", "96mb"]
          ports:
            - {name: redis, containerPort: 6379}
          resources:
            # The memory request equals the limit, because under memory pressure, pods that exceed their request are
            # evicted first.
            requests: {cpu: 250m, memory: 256Mi}
            # Allow one core for commands and one for the forked process, because a throttled node responds late.
            limits: {cpu: "2", memory: 256Mi}
          # Waits for Redis to respond. LOADING counts as a response, so this probe does not limit how long loading may
          # take.
          startupProbe:
            exec: {command: ["sh", "/etc/lock-redis/probe.sh", "alive"]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          # Restart Redis only after a minute without a response. A shorter limit would restart a node whose disk is
          # briefly slow, which would keep it from voting for longer than the slow disk would.
          livenessProbe:
            exec: {command: ["sh", "/etc/lock-redis/probe.sh", "alive"]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Delay readiness until the node votes again, which is max_ttl plus one second after it starts. The
          # PodDisruptionBudget only considers readiness, so a drain could otherwise move on as soon as this node responds.
          readinessProbe:
            exec: {command: ["sh", "/etc/lock-redis/probe.sh", "ready"]}
            initialDelaySeconds: 62
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          securityContext: *locked-down
          volumeMounts:
            - {name: config, mountPath: /etc/lock-redis, readOnly: true}
            - {name: users, mountPath: /run/lock-redis, readOnly: true}
            - {name: data, mountPath: /data}
        # Exports the metrics for the memory alerts. Prometheus can reach the exporter's port, but not the Redis port.
        - name: exporter
          image: oliver006/redis_exporter:v1.69.0
          args:
            - -redis.addr=redis://localhost:6379
            - -redis.user=probe
            - -redis.password-file=/run/lock-redis/exporter-passwords.json
            # Skip CONFIG, because INFO has everything that the alerts need, and CLIENT SETNAME, which the `probe` user
            # may not run.
            - -config-command=-
            - -set-client-name=false
          ports:
            - {name: metrics, containerPort: 9121}
          # If the exporter runs out of memory, the whole pod is not ready, which stops drains and rollouts.
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {cpu: 100m, memory: 64Mi}
          securityContext: *locked-down
          volumeMounts:
            - {name: users, mountPath: /run/lock-redis, readOnly: true}
      volumes:
        - name: config
          configMap: {name: lock-redis}
        - name: secret
          secret: {secretName: lock-redis, defaultMode: 0440}
        - name: users
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 2Gi
