# Restricts traffic to and from the lock nodes, if the cluster's network plugin enforces policies. Passwords and locks
# are sent unencrypted, so use TLS if others could read the traffic (../../../docs/reference/redis.md#tls).
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lock-redis
  labels:
    app.kubernetes.io/name: lock-redis
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: lock-redis
  policyTypes: ["Ingress", "Egress"]
  ingress:
    # Allow pods in this namespace that are labelled as lock clients to reach Redis.
    - from:
        - podSelector:
            matchLabels:
              lock-redis-client: "true"
      ports:
        - {protocol: TCP, port: redis}
    # Allow the `monitoring` namespace, where Prometheus runs, to reach the exporter.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - {protocol: TCP, port: metrics}
  # Deny all outgoing connections, even DNS, because a lock node must not depend on any other service.
  egress: []
