# Two replicas of the example `service`. A Secret has the URL of their store:
#
#     kubectl create secret generic shop-locks --from-literal=url=redis://redis:6379
#     kubectl apply --filename examples/service/kubernetes.yaml
#
# Leases do not suit a lock per order, because each lock name leaves a Lease behind.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 2
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      # 15 s for open requests, 20 s for `stop`, and 10 s for a silent store.
      terminationGracePeriodSeconds: 45
      containers:
        - name: shop
          image: shop:1 # from the Dockerfile beside this file; add your registry
          env:
            - name: LOCK_URL
              valueFrom:
                secretKeyRef: {name: shop-locks, key: url}
          ports:
            - {name: http, containerPort: 3000}
          # A standby must be ready too. Otherwise a rolling update waits for it for ever.
          readinessProbe:
            tcpSocket: {port: http}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: ["ALL"]}
            seccompProfile: {type: RuntimeDefault}
