apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lock-redis
spec:
  template:
    spec:
      topologySpreadConstraints:
        # At most two nodes in a zone, so five nodes need three zones. For three nodes, set maxSkew to 1.
        - topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          maxSkew: 2
          # With fewer zones than this, the scheduler counts from 0, and not from the emptiest zone. Otherwise, a zone that
          # is down would keep pods pending in the other zones.
          minDomains: 1000
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lock-redis
