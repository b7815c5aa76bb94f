# The cluster-specific settings. Create the Secrets `lock-redis` and `payments-database` yourself, to keep passwords out of
# the repository. Create the namespace yourself too, so that `kubectl delete -k` does not delete it along with the volumes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

namespace: shop

resources:
  - ../../base
  - ../../lockctl

components:
  - ../../components/priority
  # Remove the `zones` component if you have fewer than three zones.
  - ../../components/zones
  - ../../components/clients

images:
  # Reuse the examples image, which also contains lockctl.
  - name: lockctl
    newName: lock-examples
  # Replace the registry and the tag with your own.
  - name: lock-examples
    newName: registry.example.com/shop/lock-examples
    newTag: 0.8.0

patches:
  # Choose a storage class whose disks outlive their machine. It needs `volumeBindingMode: WaitForFirstConsumer`, or the
  # placement of the disks will dictate the lock nodes' zones.
  - target: {kind: StatefulSet, name: lock-redis}
    patch: |-
      - op: add
        path: /spec/volumeClaimTemplates/0/spec/storageClassName
        value: ssd
