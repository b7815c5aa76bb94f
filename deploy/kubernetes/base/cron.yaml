# A Deployment rather than a CronJob: every replica follows the schedule, and one of them runs the job at each due time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cron
  labels:
    app.kubernetes.io/name: cron
    # This label makes components/clients give the pods LOCK_NODES and network access to the lock nodes.
    lock-redis-client: "true"
spec:
  replicas: 3
  # The pods have no probes, because they serve no traffic and restarting them does not help when the lock nodes are
  # down. A pod that cannot start exits immediately, and minReadySeconds then stalls the rollout. If you add a leader,
  # also add a liveness probe like the one in payments.yaml, because a deadlocked leader keeps its lock.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: cron
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cron
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Allows 25 seconds for a running job to finish, plus time to release its lock.
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cron
      containers:
        - name: cron
          image: lock-examples:0.8.0
          command: ["cron", "--schedule", "*/5 * * * *", "--metrics", "0.0.0.0:8080"]
          ports:
            - {name: metrics, containerPort: 8080}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {cpu: "1", memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cron
  labels:
    app.kubernetes.io/name: cron
spec:
  maxUnavailable: 1
  # Pods that are not ready, for example during a lock outage, must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: cron
