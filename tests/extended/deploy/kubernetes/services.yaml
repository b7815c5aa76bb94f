# The services of a user, with only the fields that components/clients reads.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {lock-redis-client: "true"}
spec:
  template:
    spec:
      containers:
        - name: web
          env: [{name: BLOCK_NODES, value: mine}, {name: LOCK_NODES_OLD, value: mine}]
        - name: sidecar
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: worker
  labels: {lock-redis-client: "true"}
spec: {template: {spec: {containers: [{name: worker}]}}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migration
  labels: {lock-redis-client: "true"}
spec: {template: {spec: {containers: [{name: migration}]}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mail
spec: {template: {spec: {containers: [{name: mail}]}}}
