apiVersion: apps/v1
kind: Deployment
metadata:
  name: lockctl
  labels:
    app.kubernetes.io/name: lockctl
    lock-redis-client: "true"
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: lockctl
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockctl
    spec:
      # `sleep` ignores SIGTERM when it runs as PID 1, so there is no point in waiting longer.
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: lockctl
          image: lockctl:0.8.0
          # This container has no probes, because operators need it most during an outage.
          command: ["sleep", "2147483647"]
          env:
            - name: OPERATOR_PASSWORD
              valueFrom:
                secretKeyRef: {name: lock-redis, key: operator-password, optional: true}
            - name: LOCK_DATABASE
              valueFrom:
                secretKeyRef: {name: lockctl-database, key: url, optional: true}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: "1", memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            # This folder is first on the PATH, so `lockctl` starts login.sh.
            - {name: login, mountPath: /usr/local/sbin, readOnly: true}
      volumes:
        - name: login
          configMap: {name: lockctl, defaultMode: 0555}
