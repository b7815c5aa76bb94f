# Permits at most two lock nodes in a zone.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  - path: lock-redis-zones.yaml
