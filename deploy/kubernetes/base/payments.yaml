apiVersion: apps/v1
kind: Deployment
metadata:
  name: payments
  labels:
    app.kubernetes.io/name: payments
    # This label makes components/clients give the pods LOCK_NODES and network access to the lock nodes.
    lock-redis-client: "true"
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: payments
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # Old and new pods take the same locks, so they can run side by side. The exception is a version without
      # `transaction`, which must be stopped first: it cannot see the new idempotency records, and would treat a retry
      # as a new sale.
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: payments
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
    spec:
      automountServiceAccountToken: false
      # Stop Kubernetes from injecting LOCK_… and PAYMENTS_… variables for the Services in this namespace.
      enableServiceLinks: false
      # Covers preStop, up to 23 s for the service to finish its requests and release its locks, and a margin. If the
      # process is killed, its locks stay held until they expire.
      terminationGracePeriodSeconds: 40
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
              app.kubernetes.io/name: payments
      containers:
        - name: payments
          image: lock-examples:0.8.0
          command: ["payments", "--listen", "0.0.0.0:8080"]
          ports:
            - {name: http, containerPort: 8080}
          env:
            # components/clients fills in the four LOCK_ variables. The placeholders keep the order stable for patches
            # that refer to a variable by index.
            - name: LOCK_PASSWORD
            - name: LOCK_NODES
            - name: LOCK_PREFIX
            - name: LOCK_HOLDER
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: {name: payments-database, key: url}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            # The CPU limit is generous, because a throttled process renews its leases late.
            limits: {cpu: "1", memory: 128Mi}
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 1
            failureThreshold: 60
          # /live checks neither the lock nodes nor the database, because restarting their clients would not fix them.
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # Readiness uses /live too. /ready checks the lock nodes, which would stop a rollout with a wrong password,
          # but during a lock outage it would make all pods unready and block every rollout.
          readinessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Delay SIGTERM, because endpoints and load balancers keep sending requests for a while after the pod starts
            # terminating.
            preStop:
              exec: {command: ["sleep", "5"]}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
---
apiVersion: v1
kind: Service
metadata:
  name: payments
  labels:
    app.kubernetes.io/name: payments
spec:
  selector:
    app.kubernetes.io/name: payments
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: payments
  labels:
    app.kubernetes.io/name: payments
spec:
  maxUnavailable: 1
  # Pods that are not ready, for example during a lock outage, must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: payments
