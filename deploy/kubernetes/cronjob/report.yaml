# Runs a command under a lock. An init container supplies a static lockctl, so the `hosts:` line of your image's
# /etc/nsswitch.conf may list only `files` and `dns`. Other images need a normal build for their own libc.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
  labels:
    app.kubernetes.io/name: report
    lock-redis-client: "true"
spec:
  # Keep the next three fields in sync with --cron, --zone and --catch-up. The catch-up window covers a whole period, so
  # a manual run works at any time.
  schedule: "0 3 * * *"
  timeZone: UTC
  startingDeadlineSeconds: 86400
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels:
            app.kubernetes.io/name: report
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          initContainers:
            - name: lockctl
              image: lockctl:0.8.0
              command: ["cp", "/usr/local/bin/lockctl", "/lock-tools/"]
              resources:
                requests: {cpu: 10m, memory: 32Mi}
                limits: {cpu: "1", memory: 128Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: ["ALL"]
              volumeMounts:
                - {name: tools, mountPath: /lock-tools}
          containers:
            - name: report
              # Replace `image` and `args` with your own image and command. A pipeline needs `bash -o pipefail -c`.
              image: alpine:3.22.1
              args: ["sh", "-c", "echo running $LOCK_KEY"]
              command:
                - /lock-tools/lockctl
                - run
                - --key=report
                - --ttl=30s
                # Stop a run that hangs. This must be longer than the slowest run.
                - --max-hold=6h
                # Wait longer than the TTL, so that a crashed pod's lock expires while its replacement is still waiting.
                - --wait=2m
                # If the lock is still busy after the wait, fail so that Kubernetes retries. Skipping the run would mark
                # the Job as successful.
                - --busy-status=75
                - --cron=0 3 * * *
                - --zone=UTC
                - --catch-up=24h
                # lockctl hides LOCK_NODES from the command, and any variable such as REDIS_PASSWORD that holds the same
                # password. If the command logs in to the lock's Redis too, add --pass-nodes here.
                - --
              resources:
                requests: {cpu: 10m, memory: 32Mi}
                limits: {cpu: "1", memory: 128Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: ["ALL"]
              volumeMounts:
                - {name: tools, mountPath: /lock-tools, readOnly: true}
          volumes:
            - name: tools
              emptyDir: {sizeLimit: 64Mi}
