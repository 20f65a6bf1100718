# Two replicas of the example `service`, with their locks in Leases of the same namespace:
#
#     kubectl apply --filename examples/service/kubernetes.yaml
#
# Warning: A Lease stays after its release, so each order leaves one. For real orders, set LOCK_URL
# to another store, such as Redis or PostgreSQL. The Role and the RoleBinding are then not needed.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shop-locks
rules:
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["get", "create", "update", "watch", "list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shop-locks
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop-locks}
subjects:
  - {kind: ServiceAccount, name: shop}
---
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
      serviceAccountName: shop
      # 15 s for open requests, 20 s for `drain`, and 10 s for a silent store.
      terminationGracePeriodSeconds: 45
      containers:
        - name: shop
          image: shop:1 # from the Dockerfile beside this file; add your registry
          env:
            # For a URL with a password, use `valueFrom` and a Secret.
            - {name: LOCK_URL, value: "kubernetes://"}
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
